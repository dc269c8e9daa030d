// Keeps random values out of the snapshot, where every sandbox would get the same ones.

import { build, needHost, noteUse } from "./snapshot.ts";
import { formatFrames, framesOf } from "./stack.ts";

/** 32 bits from the host. */
const hostRandom = Math.random;
const { getRandomValues, randomUUID, subtle } = crypto;
let placeholders = 0;

// During the build, the top level continues with placeholders. That finds its other uses and errors.
Math.random = (): number => {
  if (!build.isRunning) return (Math.floor(hostRandom() * 2 ** 21) + hostRandom()) / 2 ** 21;
  noteUse("randomness");
  return (++placeholders * Math.SQRT1_2) % 1;
};

crypto.getRandomValues = <T extends ArrayBufferView | null>(array: T): T => {
  if (!build.isRunning) return Reflect.apply(getRandomValues, crypto, [array]) as T;
  noteUse("randomness");
  if (array) new Uint8Array(array.buffer, array.byteOffset, array.byteLength).fill(++placeholders % 127);
  return array;
};

crypto.randomUUID = () => {
  if (!build.isRunning) return randomUUID.call(crypto);
  noteUse("randomness");
  return `00000000-0000-4000-8000-${String(++placeholders).padStart(12, "0")}`;
};

async function importSecret(importKey: (...args: unknown[]) => Promise<never>, [format, data, ...rest]: unknown[]): Promise<never> {
  // The engine traps on the formats of public and private keys.
  if (format !== "raw" && format !== "jwk") throw new DOMException(`an HMAC key cannot have the format ${String(format)}`, "NotSupportedError");
  const key = await importKey(format, data, ...rest);
  // The engine checks a JWK, but frees its secret before copying it.
  return format === "jwk" ? importKey("raw", Buffer.from((data as JsonWebKey).k ?? "", "base64url"), ...rest) : key;
}

// A public-key operation seeds OpenSSL's generator. In a snapshot, ECDSA would then repeat its nonces and reveal the key.
for (const [name, position] of [["importKey", 2], ["sign", 0], ["verify", 0]] as const) {
  const operation = subtle[name] as (...args: unknown[]) => Promise<never>;
  subtle[name] = async (...args: unknown[]): Promise<never> => {
    const algorithm = args[position] as string | { name?: string } | undefined;
    const isHmac = (typeof algorithm === "string" ? algorithm : algorithm?.name)?.toUpperCase() === "HMAC";
    if (!isHmac) needHost("a public-key operation");
    // The engine takes a member of a JWK that is `undefined` as false.
    if (name === "importKey" && args[0] === "jwk") args[1] = JSON.parse(JSON.stringify(args[1]));
    // The engine's DOMException has no stack.
    const origin = new Error();
    try {
      if (isHmac && name === "importKey") return await importSecret(operation.bind(subtle), args);
      return await operation.apply(subtle, args);
    } catch (error) {
      throw Object.defineProperty(error, "stack", { value: String(error) + formatFrames(framesOf(origin)), writable: true, configurable: true });
    }
  };
}
