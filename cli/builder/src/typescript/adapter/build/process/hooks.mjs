// Exposes functions of SpiderMonkey's embedding API that a long-running process needs, and that the pinned engine does not pass on
// to JavaScript: the job queue, the host-defined data of promise jobs, the rejection tracker and the collector. It also makes URL free its texts.
//
// The engine has no symbols, so the numbers below hold for one binary. For another, find them in the output of `wasm2wat`, near the
// text that each comment quotes. tests/frameworks/node/compare.mjs covers each hook.

import { createHash } from "node:crypto";

const ENGINE_SHA256 = "6094cd93d966f9bec9b01332db6e0eedbaf22f60b745c9f823f21e33cbd4d365";
const IMPORTED_FUNCTIONS = 81;
const FUNCTIONS = {
  /** The native that the initializer's global has as "print". Nothing uses it. */
  print: 5241,
  /** "Adding an unhandled rejected promise". */
  trackRejection: 5173,
  /** Entries 2 and 5 in the vtable of InternalJobQueue. The loop after "cannot run event loop" calls `runJobs`, then `clearKeptObjects`. */
  getHostDefinedData: 7486,
  runJobs: 7488,
  clearKeptObjects: 11085,
  /** NewReactionRecord calls `getHostDefinedData`, and fills the record with `setFixedSlot`. */
  newReaction: 7367,
  setFixedSlot: 6038,
  /** NewThenableJob, which the function that resolves a promise calls after `getHostDefinedData`. */
  newThenableJob: 7347,
  /** UncheckedUnwrap, which `runJobs` applies to each job. */
  unwrap: 6678,
  /** GCRuntime::collect, the last call of Engine::eval_toplevel. The code before it has the offsets of HOOK_BINDINGS. */
  collect: 10817,
  /** core::encode_spec_string, which the setter of the property "password" calls first, and the caller of it that constructs a URLSearchParams. */
  encodeUrlText: 5157,
  newSearchParams: 5507,
  /** What the getter of "origin" calls for its text, and the last call of that. */
  urlOrigin: 4619,
  free: 4775,
};
const ADDRESSES = {
  jsContext: 2391244,
  /** The root of the initializer's global, set after "contentGlobal". The engine needs it only until the snapshot, and it then holds the current context. */
  context: 2391276,
  /** The root of the Set that `trackRejection` adds to. */
  rejections: 2391292,
  /** An unused word: the JSJitInfo of the missing setter of "origin". It holds the last text that URL has allocated. */
  urlText: 2170932,
};
const JOB_QUEUE_OFFSET = 1280;
const [OBJECT_TAG, UNDEFINED_TAG] = [-116, -125];
/** A job's host-defined data, and a slot of a promise that is unused once it has settled. */
const [JOB_DATA_SLOT, SPARE_PROMISE_SLOT] = [1, 2];
const CODE_SECTION = 10;

/** @typedef {number[]} Code */

/** @param {number} value @param {boolean} [isSigned] @returns {Code} */
function leb128(value, isSigned) {
  const isLast = isSigned ? value >= -64 && value < 64 : value < 128;
  return isLast ? [value & 127] : [(value & 127) | 128, ...leb128(value >> 7, isSigned)];
}

const local = (/** @type {number} */ index) => [0x20, index];
const constant = (/** @type {number} */ value) => [0x41, ...leb128(value, true)];
const load = (/** @type {Code} */ base, offset = 0) => [...base, 0x28, 2, ...leb128(offset)];
const store = (/** @type {Code} */ base, /** @type {number} */ offset, /** @type {Code} */ value) => [...base, ...value, 0x36, 2, ...leb128(offset)];
const call = (/** @type {number} */ index, /** @type {Code[]} */ ...args) => [...args.flat(), 0x10, ...leb128(index)];
const ifEqual = (/** @type {Code} */ left, /** @type {number} */ right, /** @type {Code[]} */ ...then) => [...left, ...constant(right), 0x46, 0x04, 0x40, ...then.flat(), 0x0b];
const storeObject = (/** @type {Code} */ base, /** @type {Code} */ object) => [...store(base, 0, object), ...store(base, 4, constant(OBJECT_TAG))];
/** The body of a function without locals. */
const returningTrue = (/** @type {Code[]} */ ...code) => Buffer.from([0, ...code.flat(), ...constant(1), 0x0b]);
const STACK = [0x23, 0];
const moveStack = (/** @type {number} */ bytes) => [...STACK, ...constant(bytes), 0x6a, 0x24, 0];
const slotOffset = (/** @type {number} */ slot) => 16 + 8 * slot;

const CONTEXT = constant(ADDRESSES.context);
/** A native gets its JSContext, a count, and an array of the result, `this` and the arguments. */
const argument = (/** @type {number} */ index) => load(local(2), 16 + 8 * index);
/** The first argument of `print` is an index of this list. */
const OPERATIONS = [
  storeObject(local(2), load(CONTEXT)),
  store(CONTEXT, 0, argument(1)),
  call(FUNCTIONS.runJobs, load(local(0), JOB_QUEUE_OFFSET), local(0)),
  storeObject(local(2), load(constant(ADDRESSES.rejections))),
  ifEqual(load(argument(1), slotOffset(SPARE_PROMISE_SLOT) + 4), OBJECT_TAG, storeObject(local(2), load(argument(1), slotOffset(SPARE_PROMISE_SLOT)))),
  call(FUNCTIONS.clearKeptObjects, argument(1)),
  call(FUNCTIONS.collect, argument(1), constant(1), argument(2), constant(0)),
];

/** Added to the generated bindings. process/engine.d.ts describes the module. */
export const HOOK_BINDINGS = `{
const word = (address) => dataView($memory).getUint32(address, true);
const runtime = word(word(${ADDRESSES.jsContext}) + 108);
const collector = runtime + 944;
const unlimitedBudget = $realloc(0, 0, 8, 48);
defineBuiltinModule("euston:engine", {
  currentContext: () => print(0),
  enterContext: (context) => print(1, context),
  runJobs: () => print(2),
  rejections: print(3),
  contextOfRejection: (promise) => print(4, promise),
  memoryBytes: () => $memory.buffer.byteLength,
  collectorSettings: () => new DataView($memory.buffer, collector + 2320, 256),
  collect() {
    for (let index = 0; index < word(runtime + 980); index++) {
      const zone = word(word(runtime + 976) + 4 * index);
      print(5, (zone + 2240) | 0);
      // JS::PrepareForFullGC
      dv.setUint8(zone + 2216, 1);
    }
    dv.setUint8(runtime + 3428, 1);
    // JS::GCOptions::Normal, unless a collection is in progress.
    if (word(runtime + 3716) === 0) dv.setUint32(runtime + 3704, 0), dv.setUint8(runtime + 3708, 1);
    new Uint32Array(dv.buffer, unlimitedBudget, 12).set([0xffffffff, 0x7fffffff, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0]);
    print(6, collector | 0, unlimitedBudget);
  },
});
}`;

/** Replaces the first occurrence. @param {Buffer} body @param {Code} from @param {Code} to */
function replace(body, from, to) {
  const offset = body.indexOf(Buffer.from(from));
  if (offset < 0) throw new Error(`the JavaScript engine does not have the code ${Buffer.from(from).toString("hex")}`);
  return Buffer.concat([body.subarray(0, offset), Buffer.from(to), body.subarray(offset + from.length)]);
}

/** Frees the previous text of URL, and remembers the one that the function returns. URL has used each before it allocates the next. */
const KEEP_URL_TEXT = [...call(FUNCTIONS.free, load(constant(ADDRESSES.urlText))), ...store(constant(ADDRESSES.urlText), 0, load(local(0)))];

/** Inserts code where a function releases its frame, whose address is in a local. @param {number} frame @param {number} bytes @param {Code} code */
function beforeReturn(frame, bytes, code) {
  const release = [...local(frame), ...constant(bytes), 0x6a, 0x24, 0];
  return (/** @type {Buffer} */ body) => replace(body, release, [...code, ...release]);
}

/** @type {Record<number, ((body: Buffer) => Buffer) | undefined>} */
const EDITS = {
  [FUNCTIONS.print]: () => returningTrue(store(local(2), 0, constant(0)), store(local(2), 4, constant(UNDEFINED_TAG)), ...OPERATIONS.map((code, index) => ifEqual(argument(0), index, code))),
  [FUNCTIONS.encodeUrlText]: beforeReturn(5, 16, KEEP_URL_TEXT),
  [FUNCTIONS.urlOrigin]: beforeReturn(2, 112, KEEP_URL_TEXT),
  // It would own such texts, so it traps. process/search-params.ts replaces it.
  [FUNCTIONS.newSearchParams]: () => returningTrue([0x00]),
  // Each `then` and `await` records the current context,
  [FUNCTIONS.getHostDefinedData]: () => returningTrue(store(local(2), 0, load(CONTEXT))),
  // without the branch that skips this as an optimisation,
  [FUNCTIONS.newReaction]: (body) => replace(body, [...local(4), 0x0d, 0], []),
  // as does the job that calls a thenable,
  [FUNCTIONS.newThenableJob]: (body) => replace(body, load(local(5)), load(CONTEXT)),
  // and each job starts in that context.
  [FUNCTIONS.runJobs](body) {
    const [takeJob, job, data] = [[...call(FUNCTIONS.unwrap, load(local(19))), 0x21, 2], local(2), slotOffset(JOB_DATA_SLOT)];
    return replace(body, takeJob, [...takeJob, ...ifEqual(load(job, data + 4), OBJECT_TAG, store(CONTEXT, 0, load(job, data)))]);
  },
  // A promise keeps the context of its rejection. The function's first instruction reads the stack pointer.
  [FUNCTIONS.trackRejection](body) {
    const save = [moveStack(-16), storeObject(STACK, load(CONTEXT)), call(FUNCTIONS.setFixedSlot, load(local(2)), constant(SPARE_PROMISE_SLOT), STACK), moveStack(16)];
    return replace(body, STACK, [...ifEqual(local(3), 0, ...save), ...STACK]);
  },
};

/** @param {Buffer} engine */
export function addHooks(engine) {
  if (createHash("sha256").update(engine).digest("hex") !== ENGINE_SHA256) throw new Error("the JavaScript engine is not the one that build/process/hooks.mjs describes");
  let offset = 8;
  /** @returns {number} */
  const number = () => (engine[offset] < 128 ? engine[offset++] : engine[offset++] - 128 + 128 * number());
  const sized = (size = number()) => engine.subarray(offset, (offset += size));
  const withSize = (/** @type {Buffer} */ bytes) => [Buffer.from(leb128(bytes.length)), bytes];
  while (engine[offset++] !== CODE_SECTION) sized();
  const before = engine.subarray(0, offset);
  const [, count] = [number(), number()];
  const bodies = Array.from({ length: count }, () => sized()).map((body, index) => EDITS[IMPORTED_FUNCTIONS + index]?.(body) ?? body);
  return Buffer.concat([before, ...withSize(Buffer.concat([Buffer.from(leb128(count)), ...bodies.flatMap(withSize)])), engine.subarray(offset)]);
}
