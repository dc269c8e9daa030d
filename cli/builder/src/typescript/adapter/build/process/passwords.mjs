// Connects the packages for password hashes to node/passwords. Their own JavaScript runs, and only their native part is replaced.

import { dirname, join } from "node:path";
import { readIfPresent } from "../install.mjs";

/** What loads a package's addon. */
const LOADER = /^(bindings|node-gyp-build|(@mapbox\/)?node-pre-gyp)$/;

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

/** Whether this is the key schedule of bcryptjs 2 or 3, which a framework may have bundled. @param {any} node */
export function isBcryptLoop({ type, id, params }) {
  return type === "FunctionDeclaration" && id?.name === "_crypt" && params.map((/** @type {any} */ { name }) => name).join() === "b,salt,rounds,callback,progressCallback";
}

/** bcryptjs has no layer to replace, so this starts that function. The package still reports invalid arguments. */
export const BCRYPT_SHORTCUT = `if(rounds>=4&&rounds<=31&&salt.length===16)return $euston.commonJs.require("adapter:bcryptjs/crypt")(...arguments);`;
