// The tables for process/patterns.ts, from those of the Node.js that runs the build.

/** @type {Map<string, string>} */
const known = new Map();
const [SURROGATES_START, SURROGATES_END, CODE_POINTS] = [0xd800, 0xe000, 0x110000];
/** All characters before and after the surrogates. @type {string[] | undefined} */
let alphabets;

/** @param {number} start @param {number} end Both are multiples of 1024. */
function characters(start, end) {
  return Array.from({ length: (end - start) / 1024 }, (_, block) => String.fromCodePoint(...Array.from({ length: 1024 }, (__, index) => start + 1024 * block + index))).join("");
}

/** The contents of a character class, or nothing for an unknown property. @param {string} escape Such as `p{L}`. */
function classOf(escape) {
  let pattern;
  try {
    pattern = new RegExp(`\\${escape}+`, "gu");
  } catch {
    return "";
  }
  alphabets ??= [characters(0, SURROGATES_START), characters(SURROGATES_END, CODE_POINTS)];
  const hex = (/** @type {string | undefined} */ text) => `\\u{${text?.codePointAt(0)?.toString(16)}}`;
  const ranges = alphabets.flatMap((alphabet) => alphabet.match(pattern) ?? []).map((run) => `${hex(run)}-${hex(Array.from(run.slice(-2)).at(-1))}`);
  return ranges.join("") + (pattern.test("\ud800") ? "\\u{d800}-\\u{dfff}" : "");
}

/** The classes of the escapes that the strings have. @param {string[]} strings */
export function propertyClasses(strings) {
  const escapes = strings.flatMap((text) => text.match(/(?<=\\)[pP]\{[\w=]+\}/g) ?? []);
  for (const escape of escapes) if (!known.has(escape)) known.set(escape, classOf(escape));
  return escapes.length > 0 ? Object.fromEntries(escapes.map((escape) => [escape, known.get(escape)])) : undefined;
}
