// What three packages make of a token and a key. It runs in the application and under Node.js.

import { createPublicKey } from "node:crypto";
import { verify } from "hono/jwt";
import { jwtVerify } from "jose";
import jwt from "jsonwebtoken";

const FORMS = {
  plain: (key) => key,
  buffer: (key) => Buffer.from(key),
  object: (key) => createPublicKey(key),
  der: (key) => ({ key: Buffer.from(key, "base64"), format: "der", type: "spki" }),
};
const PACKAGES = {
  jsonwebtoken: (token, key) => jwt.verify(token, key),
  jose: (token, key) => jwtVerify(token, key),
  hono: verify,
};

/** @param {{ name: keyof PACKAGES, form: keyof FORMS, key: unknown, token: string, alg: string }} input */
export async function isAccepted({ name, form, key, token, alg }) {
  try {
    return Boolean(await PACKAGES[name](token, FORMS[form](key), alg));
  } catch {
    return false;
  }
}
