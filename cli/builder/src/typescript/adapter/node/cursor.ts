// The functions of `node:readline` that control a terminal's cursor.

import type { Writable } from "node:stream";

const SEQUENCES: Record<string, (first: number, second: number) => string> = {
  clearLine: (direction) => `\x1b[${direction < 0 ? 1 : direction > 0 ? 0 : 2}K`,
  clearScreenDown: () => "\x1b[0J",
  cursorTo: (column, row) => (typeof column !== "number" ? "" : typeof row === "number" ? `\x1b[${row + 1};${column + 1}H` : `\x1b[${column + 1}G`),
  moveCursor: (right, down) => (right ? `\x1b[${Math.abs(right)}${right < 0 ? "D" : "C"}` : "") + (down ? `\x1b[${Math.abs(down)}${down < 0 ? "A" : "B"}` : ""),
};

export const cursor = Object.fromEntries(Object.entries(SEQUENCES).map(([name, sequence]) => [name, (stream?: Writable, ...args: unknown[]): boolean => {
  const done = args.find((one) => typeof one === "function") as (() => void) | undefined;
  if (!stream && done) process.nextTick(done, null);
  return stream?.write(sequence(args[0] as number, args[1] as number), done) ?? true;
}]));
