// When the engine collects garbage. Its defaults suit one request: a heap of at most 32 MiB, and over 100 MiB of garbage beside it.

import { collect, collectorSettings, memoryBytes } from "euston:engine";

const MIB = 2 ** 20;
/** Offsets in `collectorSettings`. */
const [HEAP_MAX, NURSERY_MAX, HEAP_THRESHOLD, FREQUENT_GROWTH, MALLOC_THRESHOLD] = [0, 8, 12, 56, 72];
/** GCRuntime::heapSize precedes them. */
const HEAP_SIZE = -12;

const finalizers = new Map<WeakRef<object>, () => void>();
let uncounted = 0;
let uncountedMax = 8 * MIB;

export function configureCollector(): void {
  const view = collectorSettings();
  // The container's limit applies instead.
  view.setUint32(HEAP_MAX, 2 ** 32 - 1, true);
  view.setUint32(NURSERY_MAX, 2 * MIB, true);
  view.setUint32(HEAP_THRESHOLD, 8 * MIB, true);
  view.setUint32(MALLOC_THRESHOLD, 12 * MIB, true);
  view.setFloat64(FREQUENT_GROWTH, 1.5, true);
}

/** Overwrites the allocator's free blocks with zeros, which a snapshot does not store. */
export function clearFreeMemory(): void {
  collect();
  const blocks: ArrayBuffer[] = [];
  // The memory grows only when no block of the size is left.
  for (const size of [MIB / 4, MIB / 64, MIB / 512]) for (const before = memoryBytes(); memoryBytes() === before; ) blocks.push(new ArrayBuffer(size));
  blocks.length = 0;
  collect();
}

/** The size of the collected heap, without the nursery. */
export function heapBytes(): number {
  const { buffer, byteOffset } = collectorSettings();
  return new DataView(buffer).getUint32(byteOffset + HEAP_SIZE, true);
}

/** Reports memory that the collector does not count, such as the contents of Headers and URL, and the host's buffers. */
export function charge(bytes: number): void {
  if ((uncounted += bytes) < uncountedMax) return;
  collect();
  [uncounted, uncountedMax] = [0, Math.max(8 * MIB, memoryBytes() / 4)];
  for (const [target, release] of finalizers) if (!target.deref() && finalizers.delete(target)) release();
}

/** Calls `release` once `target` is garbage, which the engine's FinalizationRegistry never does. The result cancels that. */
export function whenCollected(target: object, release: () => void): () => void {
  const reference = new WeakRef(target);
  finalizers.set(reference, release);
  return () => void finalizers.delete(reference);
}
