// Connects the packages for password hashes to node/passwords. Their own JavaScript runs, and only their native part is replaced.

import { dirname, join } from "node:path";
import { readIfPresent } from "../install.mjs";

/** What loads a package's addon. */
const LOADER = /^(bindings|node-gyp-build|(@mapbox\/)?node-pre-gyp)$/;
const BCRYPTJS_FILE = /(^|\/)node_modules\/bcryptjs\//;
const BCRYPT_MESSAGES = ["Illegal number of rounds (4-31): ", "Illegal salt length: "];

/** The CommonJS exports of the adapter's modules. @type {Record<string, string>} */
export const PASSWORD_MODULES = {
  ...Object.fromEntries(["argon2", "bcrypt"].flatMap((name) => [
    [`adapter:${name}/addon`, `require("./node/passwords/${name}.ts").addon`],
    [`adapter:${name}/loader`, `Object.assign(() => require("./node/passwords/${name}.ts").addon, { find: () => "adapter:${name}/addon" })`],
  ])),
  "adapter:@node-rs/argon2": `require("./node/passwords/argon2.ts").nodeRs`,
  "adapter:@node-rs/bcrypt/1": `require("./node/passwords/bcrypt.ts").nodeRs1`,
  "adapter:@node-rs/bcrypt/2": `require("./node/passwords/bcrypt.ts").nodeRs2`,
  "adapter:bcryptjs/crypt": `require("./node/passwords/bcrypt.ts").bcryptjs`,
};

/** The adapter's module for an import, if it has one. @param {string} specifier @param {string} importer */
export function passwordModule(specifier, importer) {
  const candidates = [`adapter:${specifier}`];
  if (LOADER.test(specifier) || specifier === "./binding") {
    const { name, version } = JSON.parse(readIfPresent(join(dirname(importer), "package.json")).replace(/^\uFEFF/, "") || "{}");
    candidates.push(`adapter:${name}/loader`, `adapter:${name}/${parseInt(version)}`);
  }
  return candidates.find((id) => Object.hasOwn(PASSWORD_MODULES, id));
}

/**
 * Whether this looks like `_crypt` of bcryptjs 2 or 3, which a framework may have bundled and minified. Its messages and its
 * five parameters survive that. Ports of the package with the same messages have a flag in place of the callback.
 * @param {any} node @param {string} text The file's.
 */
function isBcryptLoop({ params, async, generator, start, end }, text) {
  if (async || generator || params.some((/** @type {any} */ { type }) => type !== "Identifier")) return false;
  const source = text.slice(start, end);
  const callback = params[3].name.replaceAll("$", "\\$");
  return BCRYPT_MESSAGES.every((message) => source.includes(message)) && new RegExp(`(?<![\\w$.])${callback}\\.bind\\(`).test(source);
}

/**
 * bcryptjs has no layer to replace, so these edits start its key schedule with a call of the compiled one. Outside that package,
 * `replaces` first compares their results.
 * @param {any[]} candidates The declarations of functions with five parameters. @param {string} text @param {string} path
 * @returns {import("./esm.mjs").Edit[]}
 */
export function bcryptEdits(candidates, text, path) {
  return candidates.filter((node) => isBcryptLoop(node, text)).flatMap(({ id, body, start, end }) => {
    // Within the function, a minifier may have given its name to a variable.
    const original = `$eustonCrypt${start}`;
    const check = `$bcryptjs.replaces(arguments${BCRYPTJS_FILE.test(path) ? "" : `,${original}()`})`;
    return [
      [body.start + 1, body.start + 1, `const $bcryptjs=$euston.commonJs.require("adapter:bcryptjs/crypt");if(${check})return $bcryptjs.crypt(...arguments);`],
      [end - 1, end - 1, `}function ${original}(){return ${id.name}`],
    ];
  });
}
