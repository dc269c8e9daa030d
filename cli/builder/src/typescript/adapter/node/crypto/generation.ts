// Generates keys.

import { type Callback, integer, later, object, text, unsupported, wrongType, wrongValue } from "./arguments.ts";
import { curveNamed, publicPart } from "./key-formats.ts";
import { exportKey, type KeyObject, keyObject, type KeyOptions } from "./keys.ts";
import { attempt, type Key, type KeyKind, seed } from "./native.ts";
import { randomBytes } from "./random.ts";

type Options = { modulusLength?: number; publicExponent?: number; namedCurve?: string; paramEncoding?: string; publicKeyEncoding?: KeyOptions; privateKeyEncoding?: KeyOptions };
type Pair = { publicKey: unknown; privateKey: unknown };

function parametersOf(type: string, { modulusLength, publicExponent, namedCurve, paramEncoding }: Options): [KeyKind, number, number] {
  if (type === "rsa") return [type, integer("options.modulusLength", modulusLength), integer("options.publicExponent", publicExponent ?? 65_537, 0, 2 ** 32 - 1)];
  if (type === "ed25519" || type === "x25519") return [type, 0, 0];
  if (type !== "ec") unsupported(`keys of the type ${type}`);
  if ((paramEncoding ?? "named") !== "named") unsupported(`the paramEncoding ${paramEncoding}`);
  return [curveNamed(text("options.namedCurve", namedCurve)).kind, 0, 0];
}

function preparePair(type: string, options: Options = {}): () => Pair {
  const parameters = parametersOf(text("type", type), object("options", options));
  const encode = (key: Key, encoding?: KeyOptions): unknown => (encoding == null ? keyObject(key) : exportKey(key, encoding));
  return () => {
    const key = attempt("ERR_CRYPTO_OPERATION_FAILED", (api) => api.generateKey(...parameters, seed()));
    return { publicKey: encode(publicPart(key), options.publicKeyEncoding), privateKey: encode(key, options.privateKeyEncoding) };
  };
}

export const generateKeyPairSync = (type: string, options?: Options): Pair => preparePair(type, options)();

export function generateKeyPair(type: string, options?: Options | Callback, callback?: Callback): void {
  if (typeof options === "function") return generateKeyPair(type, undefined, options);
  if (typeof callback !== "function") wrongType("callback", "of type function", callback);
  later((error: unknown, pair?: Pair) => callback(error, pair?.publicKey, pair?.privateKey), preparePair(type, options));
}

Object.defineProperty(generateKeyPair, Symbol.for("nodejs.util.promisify.custom"), {
  value: (type: string, options?: Options) => new Promise((resume) => setImmediate(resume)).then(() => generateKeyPairSync(type, options)),
});

export function generateKeySync(type: string, options: { length: number }): KeyObject {
  text("type", type);
  const { length } = object("options", options);
  if (type !== "aes" && type !== "hmac") wrongValue("type", type);
  if (type === "aes" && ![128, 192, 256].includes(length)) wrongValue("options.length", length);
  return keyObject(randomBytes(integer("options.length", length, 8) >> 3));
}

export function generateKey(type: string, options: { length: number }, callback: Callback): void {
  const key = generateKeySync(type, options);
  later(callback, () => key);
}
