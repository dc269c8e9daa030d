// Corrects the bindings that the pinned version of ComponentizeJS generates, and removes work from each call to the host.

/** Later function declarations replace the generated ones. */
const OVERRIDES = `
// The engine aborts on a negative argument. The host reads the same bits as signed.
function toInt64(value) { return BigInt.asUintN(64, BigInt(value)); }

// The engine misreads an argument of 2 ** 31 or more. The callee reads the same bits as unsigned.
function toUint32(value) { return value | 0; }

// The generated version counts the bytes in an interpreted loop.
function _utf8AllocateAndEncode(text) {
  if (typeof text !== "string") throw new TypeError("expected a string, but got " + typeof text);
  const bytes = TEXT_ENCODER_UTF8.encode(text);
  if (bytes.length === 0) return { ptr: 1, len: 0 };
  const ptr = $allocate(0, 0, 1, bytes.length);
  new Uint8Array(dv.buffer, ptr).set(bytes);
  return { ptr, len: bytes.length };
}

const $arguments = [];

function $allocate(old, oldSize, alignment, size) {
  const pointer = $realloc(old, oldSize, alignment, size);
  $arguments.push(pointer);
  dataView($memory);
  return pointer;
}

// The generated code never frees the strings and lists that it passes to the host.
function $afterCall() {
  while ($arguments.length > 0) $dealloc($arguments.pop());
  dataView($memory);
}
`;

/** @type {[RegExp, string][]} */
const EDITS = [
  // Otherwise bytes and lists from the host belong to another realm, and fail `instanceof`.
  [/^let \{ TextEncoder, TextDecoder \} = contentGlobal;/g, "let { TextEncoder, TextDecoder, Array, Uint8Array } = contentGlobal;"],
  [/^( *var result\d+ = )\[\];$/gm, "$1new Array();"],
  [/new Uint8Array\(\$memory\.buffer\.slice\((\w+), (.+)\)\);/g, "new Uint8Array($$memory.buffer, $1, $2 - $1).slice();"],
  // A byte order mark at the start of a string is part of it.
  [/new TextDecoder\(\)/g, 'new TextDecoder("utf-8", { ignoreBOM: true })'],
  [/^ *_debugLog\('[^']*'(, \{[^}]*\})?\);$/gm, ""],
  // The first call of a method cancels the finalizer anyway, so callers must dispose of their handles.
  [/^ *finalizationRegistry_import\S*\.(un)?register\(.*$/gm, ""],
  [/Object\.defineProperty\((\w+), symbolRscHandle, \{ writable: true, value: (\w+) ?\}\);/g, "$1[symbolRscHandle] = $2;"],
  // The view of the memory needs renewing only after an allocation, which a call to the host may make.
  [/dataView\(\$memory\)\./g, "dv."],
  [/\$realloc\(/g, "$$allocate("],
  [/^ *(ret = )?\$import_.*;$/gm, "$& $$afterCall();"],
];

/** @param {string} source The generated bindings. */
export function editBindings(source) {
  for (const [pattern, replacement] of EDITS) {
    if (source.search(pattern) < 0) throw new Error(`the generated bindings have no ${pattern}`);
    source = source.replace(pattern, replacement);
  }
  // The generated code lacks the class of a resource without methods, such as a network or a terminal.
  const classes = new Set(source.match(/(?<=Object\.create\()import_[\w$]+/g));
  return source + [...classes].map((name) => (source.includes(`class ${name} `) ? "" : `\nclass ${name} {}`)).join("") + OVERRIDES;
}
