// `node:os`. The machine is the sandbox: one CPU, and the container's memory.

import { memoryBytes } from "euston:engine";
import { existsSync, readFileSync } from "node:fs";
import * as constants from "unenv/node/internal/os/constants";
import { missingMembers } from "../../node/missing.ts";
import { user } from "../files.ts";
import { isIP } from "../network/addresses.ts";
import { activeMilliseconds, idle, memoryLimit } from "../usage.ts";

const hostname = (): string => process.env.HOSTNAME ?? "localhost";
const homedir = (): string => process.env.HOME ?? "/";

function networkInterfaces(): object {
  const describe = (address: string, netmask: string, prefix: number): object => ({ address, netmask, family: "IPv4", mac: "00:00:00:00:00:00", internal: prefix === 8, cidr: `${address}/${prefix}` });
  const hosts = existsSync("/etc/hosts") ? readFileSync("/etc/hosts", "utf8").split("\n").map((line) => line.split(/\s+/)) : [];
  const own = hosts.find(([address, ...names]) => isIP(address) === 4 && address !== "127.0.0.1" && names.includes(hostname()));
  return { lo: [describe("127.0.0.1", "255.0.0.0", 8)], ...(own && { eth0: [describe(own[0], "255.255.255.255", 32)] }) };
}

export default {
  ...missingMembers("os", "getPriority setPriority loadavg"),
  constants: { ...constants },
  EOL: "\n",
  devNull: "/dev/null",
  arch: () => process.arch,
  machine: () => process.arch,
  endianness: () => "LE",
  // Packages choose their handling of paths by these.
  platform: () => process.platform,
  type: () => "Linux",
  release: () => "0.2.12-wasi",
  version: () => "WASI 0.2.12",
  hostname,
  homedir,
  tmpdir: () => (process.env.TMPDIR || process.env.TMP || process.env.TEMP || "/tmp").replace(/(.)\/$/, "$1"),
  userInfo(options?: { encoding?: string }): object {
    const { uid, gid, name } = user();
    const encoded = (text: string): string | Buffer => (options?.encoding === "buffer" ? Buffer.from(text) : text);
    return { uid, gid, username: encoded(name), homedir: encoded(homedir()), shell: null };
  },
  availableParallelism: () => 1,
  cpus: () => [{ model: "WebAssembly", speed: 0, times: { user: Math.round(activeMilliseconds()), nice: 0, sys: 0, idle: idle.milliseconds, irq: 0 } }],
  totalmem: memoryLimit,
  freemem: () => Math.max(memoryLimit() - memoryBytes(), 0),
  uptime: () => process.uptime(),
  networkInterfaces,
};
