// Keeps random values out of the snapshot, where every sandbox would get the same ones.

import { build, noteUse } from "./snapshot.ts";

/** 32 bits from the host. */
const hostRandom = Math.random;
const { getRandomValues, randomUUID } = crypto;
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
