import crypto from "node:crypto";
import { Readable } from "node:stream";
import { inspect, promisify } from "node:util";
import * as jose from "jose";
import jwt from "jsonwebtoken";

const [key, iv] = [Buffer.alloc(32, 1), Buffer.alloc(16, 2)];

export function* cryptography() {
  yield ["long digest", (hash = crypto.createHash("sha512").update(Buffer.alloc(1 << 20))) => [hash.copy().digest("hex"), hash.update("é").digest("base64url")]];
  yield ["scrypt", async () => (await promisify(crypto.scrypt)("password", "salt", 64)).toString("hex")];
  yield ["pbkdf2", () => crypto.pbkdf2Sync("password", "salt", 4096, 32, "sha256").toString("hex")];
  yield ["a logged key", () => /01|\b1,/.test(inspect(crypto.createSecretKey(key), { showHidden: true }))];
  for (const name of ["aes-256-cbc", "aes-256-ctr", "aes-256-gcm"]) {
    for (const encoding of ["hex", "base64", "base64url"]) {
      yield [`${name} ${encoding}`, (cipher = crypto.createCipheriv(name, key, iv)) => cipher.update("é".repeat(10), "utf8", encoding) + cipher.update("ab", "utf8", encoding) + cipher.final(encoding)];
    }
    yield [`${name} stream`, () => Readable.from(["a", "b"]).pipe(crypto.createCipheriv(name, key, iv)).pipe(crypto.createHash("md5").setEncoding("hex")).toArray()];
  }
  yield ["invalid key", () => crypto.createPublicKey({ key: Buffer.of(48, 0), format: "der", type: "spki" })];
  for (const [algorithm, ...args] of [["RS256", "rsa", { modulusLength: 2048 }], ["ES256", "ec", { namedCurve: "P-256" }]]) {
    yield [algorithm, async () => {
      const { publicKey, privateKey } = await promisify(crypto.generateKeyPair)(...args);
      const token = jwt.sign({ sub: "a" }, privateKey.export({ format: "pem", type: "pkcs8" }), { algorithm });
      return [jwt.verify(token, publicKey).sub, (await jose.jwtVerify(token, publicKey)).payload.sub];
    }];
  }
  for (const [alg, enc] of [["ECDH-ES+A128KW", "A256GCM"], ["RSA-OAEP-256", "A128CBC-HS256"]]) {
    yield [alg, async () => {
      const { publicKey, privateKey } = await jose.generateKeyPair(alg);
      return (await jose.jwtDecrypt(await new jose.EncryptJWT({ sub: "a" }).setProtectedHeader({ alg, enc }).encrypt(publicKey), privateKey)).payload;
    }];
  }
}
