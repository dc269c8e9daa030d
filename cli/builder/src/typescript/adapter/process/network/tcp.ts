// Name lookups and outgoing connections on wasi:sockets.

import { errno } from "unenv/node/internal/os/constants";
import type { Pollable } from "wasi:io/poll@0.2.12";
import type { InputStream, OutputStream } from "wasi:io/streams@0.2.12";
import { instanceNetwork } from "wasi:sockets/instance-network@0.2.12";
import { resolveAddresses } from "wasi:sockets/ip-name-lookup@0.2.12";
import type { IpSocketAddress, Network } from "wasi:sockets/network@0.2.12";
import { createTcpSocket } from "wasi:sockets/tcp-create-socket@0.2.12";
import type { TcpSocket } from "wasi:sockets/tcp@0.2.12";
import { needHost } from "../../runtime/snapshot.ts";
import { ROOT } from "../context.ts";
import { type Source, Watch } from "../loop.ts";
import { settings } from "../settings.ts";
import { Handle } from "../timers.ts";
import { formatAddress, parseAddress } from "./addresses.ts";

const READ_BYTES = 65_536n;
const CODES: Record<string, string | undefined> = {
  "access-denied": "EACCES",
  "address-in-use": "EADDRINUSE",
  "address-not-bindable": "EADDRNOTAVAIL",
  "connection-aborted": "ECONNABORTED",
  "connection-refused": "ECONNREFUSED",
  "connection-reset": "ECONNRESET",
  "invalid-argument": "EINVAL",
  "name-unresolvable": "ENOTFOUND",
  "new-socket-limit": "EMFILE",
  "not-supported": "EAFNOSUPPORT",
  "permanent-resolver-failure": "EAI_FAIL",
  "remote-unreachable": "EHOSTUNREACH",
  "temporary-resolver-failure": "EAI_AGAIN",
  timeout: "ETIMEDOUT",
  closed: "EPIPE",
  "last-operation-failed": "ECONNRESET",
};
/** Those of failed lookups are libuv's. */
const NUMBERS: Record<string, number> = { ...errno, EAI_AGAIN: 3001, EAI_FAIL: 3004, ENOTFOUND: 3008 };

let network: Network | undefined;

export function needSockets(): void {
  needHost("the network");
  if (!settings.hasSockets) throw Object.assign(new Error('this needs sockets, but the build found no use of them; import "node:tls" in the project'), { code: "ENOTSUP" });
}

function reasonOf(error: unknown): string | undefined {
  const payload = (error as { payload?: string | { tag: string } }).payload;
  return typeof payload === "object" ? payload.tag : payload;
}

/** Gives the host's error Node.js's form, and drops its handle. */
function systemError(error: unknown, syscall: string, details: object = {}): unknown {
  const reason = reasonOf(error);
  if (!reason) return error;
  (error as { payload: { val?: Disposable } }).payload.val?.[Symbol.dispose]();
  const code = CODES[reason] ?? "EIO";
  return Object.assign(new Error(`${syscall} ${code} ${Object.values(details).join(":")}`.trim()), { errno: -NUMBERS[code], code, syscall }, details);
}

/** Repeats an operation while it would block. */
function whenDone<T>(pollable: Pollable, attempt: () => T, watches: Watch[] = []): Promise<T> {
  return new Promise((resolve, reject) => {
    const onReady = (): void => {
      try {
        resolve(attempt());
      } catch (error) {
        if (reasonOf(error) === "would-block") return watch.arm();
        reject(error);
      }
      watch.close();
    };
    const watch = new Watch(pollable, { context: ROOT, onReady });
    watches.push(watch);
    watch.arm();
  });
}

export async function resolveName(hostname: string): Promise<string[]> {
  needSockets();
  const handle = new Handle()._update(true);
  let stream: ReturnType<typeof resolveAddresses> | undefined;
  try {
    const addresses: string[] = [];
    stream = resolveAddresses((network ??= instanceNetwork()), hostname);
    await whenDone(stream.subscribe(), () => {
      for (let next = stream?.resolveNextAddress(); next; next = stream?.resolveNextAddress()) addresses.push(formatAddress(next.val));
    });
    return addresses;
  } catch (error) {
    throw systemError(error, "getaddrinfo", { hostname });
  } finally {
    handle._update(false);
    stream?.[Symbol.dispose]();
  }
}

/** No method blocks. */
export class TcpConnection {
  readonly #watches: Watch[] = [];
  #socket: TcpSocket | undefined;
  #streams: { input: InputStream; output: OutputStream; readable: Watch; writable: Watch } | undefined;

  /** Returns the local address. Never settles if the connection is closed meanwhile. */
  async open(address: string, port: number, readable: Source, writable: Source): Promise<{ address: string; port: number }> {
    needSockets();
    try {
      const ip = parseAddress(address);
      if (!ip) throw Object.assign(new TypeError(`Invalid IP address: ${address}`), { code: "ERR_INVALID_IP_ADDRESS" });
      const socket = (this.#socket = createTcpSocket(ip.tag));
      socket.startConnect((network ??= instanceNetwork()), { tag: ip.tag, val: { address: ip.val, port, flowInfo: 0, scopeId: 0 } } as IpSocketAddress);
      const finish = (): IpSocketAddress => {
        const [input, output] = socket.finishConnect();
        this.#streams = { input, output, readable: new Watch(input.subscribe(), readable), writable: new Watch(output.subscribe(), writable) };
        this.#watches.push(this.#streams.readable, this.#streams.writable);
        return socket.localAddress();
      };
      const local = (await whenDone(socket.subscribe(), finish, this.#watches)).val;
      return { address: formatAddress(local.address), port: local.port };
    } catch (error) {
      this.close();
      throw systemError(error, "connect", { address, port });
    }
  }

  /** Asks for one report to `readable`. */
  awaitInput(): void {
    this.#streams?.readable.arm();
  }

  /** Nothing at the end of the stream. */
  read(): Uint8Array | undefined {
    try {
      return this.#streams?.input.read(READ_BYTES);
    } catch (error) {
      if (reasonOf(error) === "closed") return undefined;
      throw systemError(error, "read");
    }
  }

  /** Returns the rest, for after a report to `writable`. An empty rest means that the host has not yet passed on everything. */
  write(bytes: Uint8Array): Uint8Array | undefined {
    try {
      for (const streams = this.#streams; streams; ) {
        const room = Number(streams.output.checkWrite());
        if (room === 0) return streams.writable.arm(), bytes;
        if (bytes.length === 0) break;
        streams.output.write(bytes.subarray(0, room));
        bytes = bytes.subarray(room);
      }
      return undefined;
    } catch (error) {
      if (bytes.length === 0 && reasonOf(error) === "closed") return undefined;
      throw systemError(error, "write");
    }
  }

  #configure(change: (socket: TcpSocket) => void): void {
    try {
      if (this.#socket) change(this.#socket);
    } catch {
      // The peer has closed the connection, which the next read reports.
    }
  }

  shutDown(): void {
    this.#configure((socket) => socket.shutdown("send"));
  }

  setKeepAlive(isEnabled: boolean, milliseconds: number): void {
    this.#configure((socket) => {
      socket.setKeepAliveEnabled(isEnabled);
      if (milliseconds >= 1000) socket.setKeepAliveIdleTime(BigInt(Math.floor(milliseconds)) * 1_000_000n);
    });
  }

  close(): void {
    for (const watch of this.#watches.splice(0)) watch.close();
    for (const resource of [this.#streams?.input, this.#streams?.output, this.#socket]) resource?.[Symbol.dispose]();
    this.#streams = this.#socket = undefined;
  }
}
