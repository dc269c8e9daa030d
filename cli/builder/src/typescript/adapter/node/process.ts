// `process`, with the container's environment.

import { EventEmitter } from "events";
import { watchedVariables } from "../runtime/environment.ts";
import { settings } from "../runtime/settings.ts";
import { nextTick, now } from "#mode/loop.ts";

const VERSION = "22.14.0";

function output(fd: number, level: "log" | "error"): object {
  const decoder = new TextDecoder();
  const write = (chunk: string | Uint8Array, ...rest: unknown[]): boolean => {
    console[level]((typeof chunk === "string" ? chunk : decoder.decode(chunk, { stream: true })).replace(/\n$/, ""));
    const done = rest.at(-1);
    if (typeof done === "function") process.nextTick(done as () => void);
    return true;
  };
  return Object.assign(new EventEmitter(), { fd, isTTY: false, writable: true, write });
}

function hrtime([seconds, nanoseconds] = [0, 0]): [number, number] {
  const elapsed = Math.round(now() * 1e6) - seconds * 1e9 - nanoseconds;
  return [Math.floor(elapsed / 1e9), ((elapsed % 1e9) + 1e9) % 1e9];
}

const process = Object.assign(new EventEmitter(), {
  env: watchedVariables,
  argv: ["node", "/app"],
  execArgv: [],
  execPath: "node",
  title: "node",
  pid: 1,
  platform: "linux",
  arch: "wasm32",
  version: `v${VERSION}`,
  versions: { node: VERSION },
  release: { name: "node" },
  features: {},
  stdout: output(1, "log"),
  stderr: output(2, "error"),
  hrtime: Object.assign(hrtime, { bigint: (): bigint => BigInt(Math.round(now() * 1e6)) }),
  uptime: (): number => now() / 1000,
  memoryUsage: () => ({ rss: 0, heapTotal: 0, heapUsed: 0, external: 0, arrayBuffers: 0 }),
  cwd: (): string => settings.directory,
  umask: (): number => 0o22,
  nextTick,
  emitWarning: (warning: unknown): void => console.warn(`Warning: ${String(warning)}`),
  exit(code = 0): never {
    throw new Error(`the application called process.exit(${code})`);
  },
  [Symbol.toStringTag]: "process",
});

export default process;
