// Changes to the pinned engine's module that its RSA and ECDSA need.

const RANDOM_GET = Buffer.from("\x16wasi_snapshot_preview1\x0arandom_get");
const HIDDEN = Buffer.from("\x16wasi_snapshot_preview1\x0arandom_GET");

/** The code of OpenSSL's `bn_mr_min_checks`: if (bits > 2048) rounds = LARGE; else rounds = SMALL. @param {string} large @param {string} small In LEB128. */
function primalityRounds(large, small) {
  return Buffer.from(`4180104a0440200141${large}36020c0c010b200141${small}36020c0b`, "hex");
}

/** Replaces the only occurrence, in place. @param {Uint8Array} module @param {Buffer} from @param {Buffer} to */
function replace(module, from, to) {
  const bytes = Buffer.from(module.buffer, module.byteOffset, module.length);
  const offset = bytes.indexOf(from);
  if (offset < 0 || bytes.includes(from, offset + 1)) throw new Error(`the JavaScript engine does not have ${from.toString("hex")} exactly once`);
  bytes.set(to, offset);
}

/** @param {Uint8Array} module @param {(module: Uint8Array) => Uint8Array} stubImports The step of ComponentizeJS that removes imports. */
export function editEngine(module, stubImports) {
  // Importing a private RSA key tests each of its primes 64 or 128 times, which takes seconds in every new sandbox.
  // One round still finds a damaged key, and the engine generates no primes.
  replace(module, primalityRounds("8001", "c000"), primalityRounds("8100", "8100"));
  // The step replaces `random_get` with a trap (https://github.com/bytecodealliance/ComponentizeJS/issues/334), unless it has another name.
  replace(module, RANDOM_GET, HIDDEN);
  const stubbed = stubImports(module);
  replace(stubbed, HIDDEN, RANDOM_GET);
  return stubbed;
}
