// The members of `process` that only a process has.

import { memoryBytes } from "euston:engine";
import { readFileSync, realpathSync, statSync } from "node:fs";
import { parseEnv } from "node:util";
import { systemError } from "../../node/fs/errors.ts";
import { umask } from "../../node/fs/modes.ts";
import { working } from "../../node/fs/mounts.ts";
import { missingMembers } from "../../node/missing.ts";
import { needHost } from "../../runtime/snapshot.ts";
import { pathOf } from "../catalogue.ts";
import { user } from "../files.ts";
import { exit, kill } from "../life.ts";
import { heapBytes } from "../memory.ts";
import { instances, loader } from "../modules.ts";
import { settings } from "../settings.ts";
import { stderr, stdin, stdout } from "../stdio.ts";
import { activeMilliseconds, memoryLimit, workerIndex } from "../usage.ts";

type Details = { type?: string; code?: string; detail?: string };

/** The engine does not count buffers separately, so they are only a part of `rss`. */
function memoryUsage(): NodeJS.MemoryUsage {
  return { rss: memoryBytes(), heapTotal: memoryBytes(), heapUsed: heapBytes(), external: 0, arrayBuffers: 0 };
}

function emitWarning(given: string | Error, second?: string | Details, third?: unknown): void {
  const { type, code, detail }: Details = typeof second === "object" ? second : { type: typeof second === "string" ? second : "", code: typeof third === "string" ? third : "" };
  const warning: Error & Details = given instanceof Error ? given : Object.assign(new Error(given), { name: type || "Warning" }, code && { code }, detail && { detail });
  if (warning.name === "DeprecationWarning" && process.noDeprecation) return;
  process.nextTick(() => {
    if (process.env.NODE_NO_WARNINGS !== "1") console.error(`(node:${process.pid}) ${warning.code ? `[${warning.code}] ` : ""}${warning}${warning.detail ? `\n${warning.detail}` : ""}`);
    process.emit("warning", warning);
  });
}

Object.assign(process, missingMembers("process", "binding dlopen resourceUsage"), {
  argv: ["node", pathOf(settings.entry)],
  argv0: "node",
  ppid: 0,
  config: { variables: {} },
  exitCode: undefined,
  stdin,
  stdout,
  stderr,
  exit,
  kill,
  emitWarning,
  memoryUsage: Object.assign(memoryUsage, { rss: memoryBytes }),
  constrainedMemory: (): number => Number(process.env.EUSTON_MEMORY_LIMIT ?? 0),
  availableMemory: (): number => Math.max(memoryLimit() - memoryBytes(), 0),
  cpuUsage: (earlier?: NodeJS.CpuUsage): NodeJS.CpuUsage => ({ user: Math.round(activeMilliseconds() * 1000) - (earlier?.user ?? 0), system: 0 }),
  getBuiltinModule: (name: string): unknown => loader.builtins[`node:${name.replace(/^node:/, "")}`]?.(),
  loadEnvFile(path = ".env"): void {
    for (const [name, value] of Object.entries(parseEnv(readFileSync(path, "utf8")))) process.env[name] ??= value;
  },
  umask,
  getuid: (): number => user().uid,
  geteuid: (): number => user().uid,
  getgid: (): number => user().gid,
  getegid: (): number => user().gid,
  getgroups: (): number[] => [user().gid],
  cwd: (): string => working.directory,
  chdir(directory: string): void {
    needHost("process.chdir");
    if (!statSync(directory).isDirectory()) throw systemError("not-directory", "chdir", directory);
    working.directory = realpathSync(directory);
  },
});
Object.defineProperties(process, {
  pid: { get: () => 1 + workerIndex() },
  mainModule: { get: () => instances.get(loader.mainId)?.commonJs, configurable: true },
});
