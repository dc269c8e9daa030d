// The functions of process/memory.ts that shared code calls. A handler's sandbox is short-lived, and frees everything when it ends.

export function charge(_bytes: number): void {}

export function whenCollected(_target: object, _release: () => void): () => void {
  return () => {};
}
