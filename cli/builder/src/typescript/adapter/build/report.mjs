// What the build tells its user.

/** A failure whose message says what went wrong, where, and what to do. */
export class BuildError extends Error {}

/** @param {string} text */
export function say(text) {
  process.stderr.write(`${text}\n`);
}

/** @param {string} text */
export function warn(text) {
  say(`warning: ${text}`);
}
