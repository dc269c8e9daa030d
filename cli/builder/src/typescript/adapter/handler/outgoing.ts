// How a handler sends requests.

import { notSupported } from "../node/missing.ts";
import { type Send, sendThroughHost } from "../runtime/send.ts";

/** `http.request` sends a body when it is complete. */
export const BUFFERED_BYTES_MAX = Infinity;

/** Each restricts or authenticates a connection, which the host makes with its own settings. */
const SOCKET_OPTIONS = ["blockList", "dispatcher", "lookup", "socketPath"];
const TLS_OPTIONS = ["ca", "cert", "checkServerIdentity", "ciphers", "crl", "key", "pfx", "secureContext"];

export const send: Send = async (method, url, headers, content, signal, given) => {
  const options: Record<string, unknown> = { ...given, ...(given as { agent?: { options?: object } }).agent?.options };
  const isSecure = url.protocol === "https:";
  const unsupported = [...SOCKET_OPTIONS, ...(isSecure ? TLS_OPTIONS : [])].find((name) => options[name]) ?? (isSecure && options.minVersion === "TLSv1.3" && "minVersion");
  if (unsupported) throw notSupported(`the request's option ${unsupported}`, 'a handler has no sockets; set mode = "process" under [sandbox] in euston.toml');
  return sendThroughHost(method, url, headers, content, signal);
};

export function agentsFor(_protocol: string): object {
  return {};
}
