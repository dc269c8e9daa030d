// Name lookups, connections and listeners on wasi:sockets.

import type { AddressInfo } from "node:net";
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
import { Handle, Timeout } from "../timers.ts";
import { formatAddress, parseAddress } from "./addresses.ts";

const READ_BYTES = 65_536n;
const BACKLOG = 1024n;
/** After a failure to accept, as when the pod has too many sockets. */
const ACCEPT_PAUSE_MILLISECONDS = 100;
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

export type Accepted = [TcpSocket, InputStream, OutputStream];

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
  const code = syscall === "getaddrinfo" && reason === "invalid-argument" ? "ENOTFOUND" : (CODES[reason] ?? "EIO");
  const meaning = code === "EADDRINUSE" ? ": address already in use" : "";
  return Object.assign(new Error(`${syscall} ${code}${meaning} ${Object.values(details).join(":")}`.trim()), { errno: -NUMBERS[code], code, syscall }, details);
}

function toSocketAddress(address: string, port: number): IpSocketAddress {
  const ip = parseAddress(address);
  if (!ip) throw Object.assign(new TypeError(`Invalid IP address: ${address}`), { code: "ERR_INVALID_IP_ADDRESS" });
  return { tag: ip.tag, val: { address: ip.val, port, flowInfo: 0, scopeId: 0 } } as IpSocketAddress;
}

function describe({ tag, val }: IpSocketAddress): AddressInfo {
  return { address: formatAddress(val.address), family: tag === "ipv4" ? "IPv4" : "IPv6", port: val.port };
}

/** The node completes this, and listening, at once. */
function bind(socket: TcpSocket, local: IpSocketAddress): void {
  socket.startBind((network ??= instanceNetwork()), local);
  socket.finishBind();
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
  async open(address: string, port: number, readable: Source, writable: Source, { localAddress, localPort }: { localAddress?: string; localPort?: number }): Promise<AddressInfo> {
    needSockets();
    try {
      const target = toSocketAddress(address, port);
      const socket = (this.#socket = createTcpSocket(target.tag));
      if (localAddress || localPort) bind(socket, toSocketAddress(localAddress || (target.tag === "ipv4" ? "0.0.0.0" : "::"), localPort ?? 0));
      socket.startConnect((network ??= instanceNetwork()), target);
      return await whenDone(socket.subscribe(), () => this.adopt([socket, ...socket.finishConnect()], readable, writable), this.#watches);
    } catch (error) {
      this.close();
      throw systemError(error, "connect", { address, port });
    }
  }

  /** Returns the local address. */
  adopt([socket, input, output]: Accepted, readable: Source, writable: Source): AddressInfo {
    this.#socket = socket;
    this.#streams = { input, output, readable: new Watch(input.subscribe(), readable), writable: new Watch(output.subscribe(), writable) };
    this.#watches.push(this.#streams.readable, this.#streams.writable);
    return describe(socket.localAddress());
  }

  get peer(): AddressInfo {
    return describe((this.#socket as TcpSocket).remoteAddress());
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

export class TcpListener {
  readonly address: AddressInfo;
  readonly #watch: Watch;
  #socket: TcpSocket | undefined;

  constructor(address: string, port: number, onConnection: (accepted: Accepted) => void) {
    needSockets();
    try {
      const local = toSocketAddress(address, port);
      const socket = (this.#socket = createTcpSocket(local.tag));
      bind(socket, local);
      socket.setListenBacklogSize(BACKLOG);
      socket.startListen();
      socket.finishListen();
      this.address = describe(socket.localAddress());
      this.#watch = new Watch(socket.subscribe(), { context: ROOT, onReady: () => this.#accept(onConnection) });
      this.#watch.arm();
    } catch (error) {
      this.#socket?.[Symbol.dispose]();
      throw systemError(error, "listen", { address, port });
    }
  }

  /** One in each turn of the event loop. */
  #accept(onConnection: (accepted: Accepted) => void): void {
    const arm = (): void => this.#socket && this.#watch.arm();
    let accepted: Accepted;
    try {
      accepted = (this.#socket as TcpSocket).accept();
    } catch (error) {
      return reasonOf(error) === "would-block" ? arm() : void new Timeout(arm, ACCEPT_PAUSE_MILLISECONDS).unref();
    }
    arm();
    onConnection(accepted);
  }

  close(): void {
    this.#watch.close();
    this.#socket?.[Symbol.dispose]();
    this.#socket = undefined;
  }
}
