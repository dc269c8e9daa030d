import rsArgon2 from "@node-rs/argon2";
import rsBcrypt from "@node-rs/bcrypt";
import argon2 from "argon2";
import bcrypt from "bcrypt";
import bcryptjs from "bcryptjs";
import bcryptjs2 from "bcryptjs-2";
import minified from "bcryptjs-2/dist/bcrypt.min.js";

const PASSWORDS = ["", "pässword", "a\0b", ...[71, 72, 73, 255, 260].map((length) => "0123456".repeat(40).slice(0, length))];
const SALT = "abcdefghijklmnopqrstuu";
const [salt, secret] = [Buffer.alloc(16, 7), Buffer.from("pepper")];

/** It has the parameters and messages of bcryptjs's key schedule, and another result. */
function _crypt(b, salt, rounds, callback, progressCallback) {
  const problem = rounds < 4 ? "Illegal number of rounds (4-31): " : salt.length !== 16 && "Illegal salt length: ";
  if (problem) return setImmediate(callback.bind(this, new Error(problem), progressCallback));
  return [...b, ...salt].slice(0, 24);
}

export function* progress() {
  yield ["minified", () => new Promise((done) => {
    const shares = [];
    minified.hash("a", `$2a$08$${SALT}`, () => done(shares), (share) => shares.push(share));
  })];
}

export function* passwords() {
  yield ["minified bcryptjs", () => PASSWORDS.map((password) => minified.hashSync(password, `$2a$04$${SALT}`))];
  yield ["minified bcryptjs with an invalid cost", () => minified.hash("a", `$2a$03$${SALT}`)];
  yield ["code that resembles bcryptjs", () => _crypt([1, 2], [...salt], 4)];
  for (const [name, library] of Object.entries({ bcrypt, bcryptjs, bcryptjs2, rsBcrypt })) {
    const option = (value) => (library === rsBcrypt ? { [typeof value === "string" ? "salt" : "cost"]: value } : value);
    for (const version of ["2a", "2b"]) yield [`${name} ${version}`, () => PASSWORDS.map((password) => library.hashSync(password, option(`$${version}$04$${SALT}`)))];
    for (const prefix of ["$2$04$", "$2y$04$", "$2b$03$", "$2b$32$", "$3b$04$"]) yield [`${name} with the possibly invalid ${prefix}`, () => library.hash("a", option(prefix + SALT))];
    yield [`${name} login`, async () => {
      const [stored, other] = await Promise.all([library.hash("right", option(10)), library.hash("right", option(4))]);
      const wrong = ["", other.slice(0, 29), other.slice(0, -1), `${other}a`].map((hash) => library.compareSync("right", hash));
      return [stored.slice(0, 7), stored.slice(7, 29) === other.slice(7, 29), await library.compare("right", stored), await library.compare("wrong", other), wrong, library.getRounds?.(stored)];
    }];
  }
  for (const [name, library] of Object.entries({ argon2, rsArgon2 })) {
    yield [`${name} defaults`, () => library.hash("pässword", { salt })];
    for (const type of [0, 1, 2]) {
      const options = { type, algorithm: type, salt, secret, associatedData: secret, memoryCost: 1024, timeCost: 2, parallelism: 3, hashLength: 70, outputLen: 70, version: library === argon2 ? 16 : 0 };
      yield [`${name} ${type}`, async () => {
        const stored = await library.hash("right", options);
        return [stored, await library.verify(stored, "right", { secret }), await library.verify(stored, "wrong", { secret }), await library.verify(stored, "right")];
      }];
    }
    for (const options of [{ salt: Buffer.alloc(1) }, { timeCost: 0 }, { parallelism: 0 }, { memoryCost: 1 }]) yield [`${name} invalid ${Object.keys(options)}`, () => library.hash("a", options)];
    yield [`${name} invalid hash`, () => library.verify("text", "a")];
  }
}
