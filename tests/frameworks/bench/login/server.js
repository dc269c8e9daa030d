// Each path does the work of one login, or compresses one response.

import { generateKeyPairSync, pbkdf2Sync, scryptSync, sign } from "node:crypto";
import { createServer } from "node:http";
import { gzipSync } from "node:zlib";
import argon2 from "argon2";
import bcrypt from "bcrypt";
import bcryptjs from "bcryptjs";

const PASSWORD = "correct horse";
const stored = { bcrypt: await bcrypt.hash(PASSWORD, 10), argon2: await argon2.hash(PASSWORD) };
const keys = { rsa: generateKeyPairSync("rsa", { modulusLength: 2048 }), ec: generateKeyPairSync("ec", { namedCurve: "P-256" }) };
const rows = Array.from({ length: 2000 }, (_, id) => ({ id, name: `user ${(id * 7919) % 10007}`, score: Math.sin(id) }));
const page = Buffer.from(JSON.stringify(rows)).subarray(0, 100_000);
const logins = {
  "/bcrypt": () => bcrypt.compare(PASSWORD, stored.bcrypt),
  "/bcryptjs": () => bcryptjs.compare(PASSWORD, stored.bcrypt),
  "/argon2": () => argon2.verify(stored.argon2, PASSWORD),
  "/scrypt": () => scryptSync(PASSWORD, "salt", 64),
  "/SCRAM": () => pbkdf2Sync(PASSWORD, "salt", 4096, 32, "sha256"),
  "/RS256": () => sign("sha256", Buffer.from("token"), keys.rsa.privateKey),
  "/ES256": () => sign("sha256", Buffer.from("token"), keys.ec.privateKey),
  "/gzip": () => gzipSync(page),
};

createServer(async ({ url }, response) => response.end(String(Boolean(await logins[url]?.())))).listen(Number(process.argv[2] ?? 3000));
