// Chooses how the requests of `node:http` travel: on a TCP or TLS socket, or through the host.
//
// The host gets those to Services and pods, which it balances and traces one by one. It also gets those for which no connection
// can be opened, because it may have a proxy, further CAs, or the only capability that the namespace allows.

import type { Done } from "../../node/http-message.ts";
import type { Options } from "../../node/http/agent.ts";
import { HostConnection, type Origin, type Policy } from "../../node/http/host-connection.ts";
import type { HttpSocket } from "../../node/http/outgoing.ts";
import { actualPort } from "../exchange.ts";
import tls from "../node/tls.ts";
import { settings } from "../settings.ts";
import { permitsAllSuites } from "./ciphers.ts";
import type { Options as SocketOptions } from "./connect-options.ts";
import { defaults, UNSUPPORTED_OPTIONS } from "./secure-context.ts";
import { type Detour, Socket } from "./socket.ts";

const SOCKET_OPTIONS = ["lookup", "localAddress", "socket", "socketPath", "blockList"];
const TLS_OPTIONS = ["ca", "cert", "key", "checkServerIdentity", "secureContext", "secureProtocol", "minVersion", "maxVersion", ...UNSUPPORTED_OPTIONS];
const LOCAL = /^((.*\.)?localhost|host\.euston\.internal|127(\.\d+){3}|0\.0\.0\.0|::1?)$/i;
/** Services by name, and the networks of Services, of pods and of the Broker. A name such as `web.shop` is known by its address. */
const IN_CLUSTER = /^([\w-]+|.*\.(svc|cluster\.local\.?)|(10\.96|24[0-7]\.\d+)(\.\d+){2}|169\.254\.0\.2)$/i;
const REMEDY = 'the build found no use of sockets; import "node:tls" in the project';
const REMEMBERED_MAX = 256;

/** The origins that only the host has reached, so that later requests do not wait for a connection to fail. */
const unreachable = new Set<string>();

/** Whether the options restrict or authenticate a connection in a way that the host would ignore. */
export function needsSocket(options: Options, isSecure: boolean): boolean {
  if (SOCKET_OPTIONS.some((name) => options[name])) return true;
  if (!isSecure) return false;
  const { NODE_EXTRA_CA_CERTS, NODE_TLS_REJECT_UNAUTHORIZED } = process.env;
  const hasOtherDefaults = NODE_EXTRA_CA_CERTS || NODE_TLS_REJECT_UNAUTHORIZED === "0" || defaults.DEFAULT_MIN_VERSION === "TLSv1.3";
  // An agent takes the name from the header Host, which the host cannot send.
  const isRenamed = settings.hasSockets && options.servername && options.servername !== options.host;
  const restricts = (name: string): unknown => options[name] && !(name === "ciphers" && permitsAllSuites(options[name]));
  return Boolean(hasOtherDefaults || isRenamed) || options.rejectUnauthorized === false || TLS_OPTIONS.some(restricts);
}

function open(options: SocketOptions, isSecure: boolean): Socket {
  return isSecure ? tls.connect(options) : new Socket(options).setTimeout(options.timeout ?? 0).connect(options);
}

/** Moves a socket from the host to a connection, for a request that the host cannot send. */
function divert(socket: Socket & Pick<HttpSocket, "_httpMessage">, options: SocketOptions, isSecure: boolean, bytes: Uint8Array, done: Done): void {
  const inner = open({ ...options, timeout: 0, allowHalfOpen: true }, isSecure);
  inner.on("data", (data: Buffer) => socket._deliver(data) || inner.pause()).on("end", () => socket._deliver(undefined)).on("error", (error) => socket.destroy(error));
  // The next request to the Service must be balanced again.
  if (socket._httpMessage) socket._httpMessage.shouldKeepAlive = false;
  socket._detour = { inner, write: (data, onWritten) => void inner.write(data, onWritten), resume: () => void inner.resume(), close: () => void inner.destroy() };
  socket._detour.write(bytes, done);
}

/** Opens a socket for `node:http`. */
export function connect(given: Options, isSecure: boolean): HttpSocket {
  const options = given as SocketOptions;
  const host = options.host || "localhost";
  const isLocal = LOCAL.test(host);
  if (needsSocket(given, isSecure)) return open(options, isSecure) as unknown as HttpSocket;

  const origin: Origin = { isSecure, host, port: actualPort(host, Number(options.port)) };
  const key = `${isSecure} ${host} ${origin.port}`;
  const remember = (): void => (unreachable.size >= REMEMBERED_MAX && unreachable.clear(), void unreachable.add(key));
  const detour = (failure?: Error): Detour => {
    const policy: Policy = { remedy: REMEDY, failure, onResponse: failure && remember };
    if (settings.hasSockets) policy.divert = (bytes, done) => (failure ? done(failure) : divert(socket, options, isSecure, bytes, done));
    return new HostConnection(socket, origin, policy);
  };
  const isForHost = !settings.hasSockets || (!isLocal && (!settings.connectsOutside || IN_CLUSTER.test(host))) || unreachable.has(key);
  const socket: Socket = isForHost ? Object.assign(new Socket(options).setTimeout(options.timeout ?? 0), isSecure && { encrypted: true }) : open(options, isSecure);
  if (isForHost) socket._takeDetour(detour());
  else socket._findDetour = (outcome) => (typeof outcome === "string" ? (IN_CLUSTER.test(outcome) ? detour() : undefined) : isLocal && outcome.code === "ECONNREFUSED" ? undefined : detour(outcome));
  return socket as unknown as HttpSocket;
}
