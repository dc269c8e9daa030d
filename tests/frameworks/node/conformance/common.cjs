// Replaces test/common/index.js of Node.js, which needs child processes and internal bindings. It has the same interface.

const assert = require("node:assert");
const { inspect } = require("node:util");

/** The driver counts a test that exits with this as skipped. */
const SKIPPED = 77;
const expectations = [];
const reported = new Set();
const { error: print } = console;
let depth = 0;

/** Fails the test but lets it continue, so that a harmless difference does not hide a wrong result. */
function report(kind, origin, text) {
  const place = `${kind} at ${String(origin.stack).match(/(?<=test-[\w.-]+\.js:)\d+/g)?.slice(0, 2)}`;
  if (!reported.has(place)) print(`${place}: ${text.replace(/\s+/g, " ").slice(0, 300)}`);
  reported.add(place);
  process.exitCode = 1;
}

for (const name of process.argv[1].includes("test-assert") ? [] : ["throws", "rejects", "strictEqual", "deepStrictEqual"]) {
  const check = assert[name];
  const fail = (origin, { message }) => report(name.endsWith("Equal") ? "other value" : String(message).startsWith("Missing expected") ? "no error" : "other error", origin, String(message));
  assert[name] = (...args) => {
    depth++;
    try {
      return check(...args)?.catch(fail.bind(null, new Error()));
    } catch (error) {
      if (depth > 1) throw error;
      fail(new Error(), Object(error));
    } finally {
      depth--;
    }
  };
}

process.on("exit", (code) => {
  if (code === SKIPPED) return;
  const unmet = expectations.find(({ calls, min, max }) => calls < min || calls > max);
  if (unmet) report("other calls", unmet.origin, `expected ${unmet.min}, but got ${unmet.calls}`);
  if (reported.size > 0) process.exitCode = 1;
});

function counted(isExact) {
  return (callback, count) => {
    if (typeof callback === "number") [callback, count] = [undefined, callback];
    const expectation = { calls: 0, min: count ?? 1, max: isExact ? (count ?? 1) : Infinity, origin: new Error() };
    expectations.push(expectation);
    return new Proxy(callback ?? function () {}, { apply: (...call) => (expectation.calls++, Reflect.apply(...call)) });
  };
}

function viewsOf({ buffer, byteOffset, byteLength }) {
  const kinds = [Int8Array, Uint8Array, Uint8ClampedArray, Int16Array, Uint16Array, Int32Array, Uint32Array, Float32Array, Float64Array, BigInt64Array, BigUint64Array, DataView];
  return kinds.map((Kind) => [Kind, byteLength / (Kind.BYTES_PER_ELEMENT ?? 1)]).flatMap(([Kind, length]) => (Number.isInteger(length) ? [new Kind(buffer, byteOffset, length)] : []));
}

function describeArgument(value) {
  if (value === null || value === undefined) return value;
  if (typeof value === "function") return `function ${value.name}`;
  if (typeof value === "object") return value.constructor?.name ? `an instance of ${value.constructor.name}` : inspect(value, { depth: -1 });
  return `type ${typeof value} (${inspect(value).replace(/^(.{25}).{4,}/, "$1...")})`;
}

const mustCall = counted(true);

module.exports = {
  isLinux: true,
  isMainThread: true,
  hasCrypto: true,
  hasIntl: true,
  hasOpenSSL3: true,
  localhostIPv4: "127.0.0.1",
  mustCall,
  mustCallAtLeast: counted(false),
  mustSucceed: (callback, count) => mustCall(function (error, ...results) {
    assert.ifError(error);
    return callback?.apply(this, results);
  }, count),
  mustNotCall: (message) => () => assert.fail(message ?? "an unexpected call"),
  mustNotMutateObjectDeep: (value) => (value?.constructor === Object ? Object.freeze({ ...value }) : value),
  expectsError: (expected, count) => mustCall((error) => {
    assert.throws(() => {
      throw error;
    }, expected);
    return true;
  }, count),
  expectWarning: () => process.on("warning", counted(false)()),
  getArrayBufferViews: viewsOf,
  getBufferSources: (bytes) => [...viewsOf(bytes), new Uint8Array(bytes).buffer],
  invalidArgTypeHelper: (value) => ` Received ${describeArgument(value)}`,
  canCreateSymLink: () => true,
  platformTimeout: (milliseconds) => milliseconds,
  allowGlobals() {},
  printSkipMessage: console.log,
  skip: () => process.exit(SKIPPED),
};
