// The operations of Web Crypto on a key that permits them.

import { join, toBuffer } from "../arguments.ts";
import { digest, hashNamed } from "../digests.ts";
import { typeOf } from "../material.ts";
import { authenticatedMode } from "../modes.ts";
import { EMPTY, type Hash, type Key, native, type Scheme, seed } from "../native.ts";
import { bytesIn, hashName, normalize, numberIn, type Parameters, reject, rejecting, required } from "./algorithms.ts";
import { slotsOf } from "./key.ts";

type Use = ReturnType<typeof slotsOf> & { parameters: Parameters };

const BLOCK = 16;

const operate = <T>(work: (api: ReturnType<typeof native>) => T): T => rejecting("Operation", () => work(native()));
const optionalBytes = (parameters: Parameters, member: string): Uint8Array => (parameters[member] === undefined ? EMPTY : bytesIn(parameters, member));
const hashOf = ({ algorithm, parameters }: Use): Hash => hashNamed(algorithm.hash?.name ?? hashName(required(parameters, "hash")));

export function permit(algorithm: unknown, key: unknown, usage: string): Use {
  const [slots, parameters] = [slotsOf(key), normalize(algorithm, usage)];
  if (slots.algorithm.name !== parameters.name || !slots.usages.includes(usage)) reject("InvalidAccess", `Unable to use this key to ${usage}`);
  return { ...slots, parameters };
}

function signed(use: Use, key: Key, data: Uint8Array): [Key, Scheme, Uint8Array] {
  const [hash, isPss] = [key.kind === "ed25519" ? "sha512" : hashOf(use), use.parameters.name === "RSA-PSS"];
  return [key, { hash, isPss, saltLength: isPss ? numberIn(use.parameters, "saltLength") : undefined, isDer: false }, key.kind === "ed25519" ? data : digest(hash, data)];
}

export function sign(use: Use, data: Uint8Array): Uint8Array {
  if (!("kind" in use.material)) return digest(hashOf(use), data, use.material);
  const args = signed(use, use.material, data);
  return operate((api) => api.sign(...args, seed()));
}

export function verify(use: Use, signature: Uint8Array, data: Uint8Array): boolean {
  if (!("kind" in use.material)) return native().equal(sign(use, data), signature);
  const args = signed(use, use.material, data);
  return operate((api) => api.verify(...args, signature));
}

/** Only the last `length` bits of the block count, and they wrap around. */
function aesCtr(parameters: Parameters, key: Uint8Array, data: Uint8Array): Uint8Array {
  const [counter, length] = [bytesIn(parameters, "counter"), numberIn(parameters, "length")];
  if (counter.length !== BLOCK || length < 1 || length > 128) reject("Operation", "AES-CTR needs a counter of 16 bytes, and a length from 1 to 128");
  if (data.length > BLOCK * 2 ** length) reject("Operation", "The counter would repeat");
  const [first, period] = [BigInt(`0x${toBuffer(counter).toString("hex")}`), 1n << BigInt(length)];
  const [split, wrapped] = [BLOCK * Number(period - (first % period)), Buffer.from((first - (first % period)).toString(16).padStart(32, "0"), "hex")];
  return operate((api) => join([api.aesCtr(key, counter, 0n, data.subarray(0, split)), api.aesCtr(key, wrapped, 0n, data.subarray(split))]));
}

function aesGcm(parameters: Parameters, key: Uint8Array, encrypts: boolean, data: Uint8Array): Uint8Array {
  const [iv, associated] = [bytesIn(parameters, "iv"), optionalBytes(parameters, "additionalData")];
  const tagBytes = parameters.tagLength === undefined ? 16 : numberIn(parameters, "tagLength") / 8;
  if (![4, 8, 12, 13, 14, 15, 16].includes(tagBytes)) reject("Operation", `${8 * tagBytes} is not a valid AES-GCM tag length`);
  if (encrypts) return operate((api) => api.seal("gcm", key, iv, associated, data)).subarray(0, data.length + tagBytes);
  if (data.length < tagBytes) reject("Operation", "The provided data is too small.");
  const mode = authenticatedMode("gcm", { encrypts, key, iv, associated, pads: false, tag: data.subarray(-tagBytes) });
  return operate(() => join([mode.update(data.subarray(0, -tagBytes)), mode.final()]));
}

export function cipher(use: Use, encrypts: boolean, data: Uint8Array): Uint8Array {
  const { parameters, material: key } = use;
  if ("kind" in key) {
    const label = optionalBytes(parameters, "label");
    return operate((api) => (encrypts ? api.rsaEncrypt : api.rsaDecrypt)(key, hashOf(use), label, data, seed()));
  }
  if (parameters.name === "AES-GCM") return aesGcm(parameters, key, encrypts, data);
  if (parameters.name === "AES-CTR") return aesCtr(parameters, key, data);
  if (parameters.name === "AES-KW") return operate((api) => api.aesBlocks("wrap", encrypts, false, key, EMPTY, data));
  const iv = bytesIn(parameters, "iv");
  if (iv.length !== BLOCK) reject("Operation", "algorithm.iv must contain exactly 16 bytes");
  return operate((api) => api.aesBlocks("cbc", encrypts, true, key, iv, data));
}

function agree(parameters: Parameters, own: Key, bits: number | undefined): Uint8Array {
  const { material: peer, algorithm } = slotsOf(required(parameters, "public"));
  if (!("kind" in peer) || typeOf(peer) !== "public") reject("InvalidAccess", "algorithm.public must be a public key");
  if (algorithm.name !== parameters.name || peer.kind !== own.kind) reject("InvalidAccess", "The public and private keys must be of the same type");
  const secret = operate((api) => api.agree(own, peer));
  if (bits === undefined) return secret;
  if (bits > 8 * secret.length) reject("Operation", "derived bit length is too small");
  if (bits % 8 !== 0) secret[bits >> 3] &= 0xff00 >> bits % 8;
  return secret.subarray(0, Math.ceil(bits / 8));
}

export function deriveBits(use: Use, bits: number | undefined): Uint8Array {
  const { parameters, material: key } = use;
  if ("kind" in key) return agree(parameters, key, bits);
  const [hash, salt, extra] = [hashOf(use), bytesIn(parameters, "salt"), parameters.name === "HKDF" ? bytesIn(parameters, "info") : numberIn(parameters, "iterations")];
  if (bits === undefined) reject("Operation", "length cannot be null");
  if (bits % 8 !== 0) reject("Operation", "length must be a multiple of 8");
  if (extra === 0) reject("Operation", "iterations cannot be zero");
  return operate((api) => (typeof extra === "number" ? api.pbkdf2(hash, key, salt, extra, bits / 8) : api.hkdf(hash, key, salt, extra, bits / 8)));
}
