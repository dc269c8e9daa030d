// The proxy of an agent's option `proxyEnv`, and of NODE_USE_ENV_PROXY.

import { connect } from "#mode/outgoing.ts";
import type { OnSocket, Options } from "./agent.ts";
import type { ClientRequest } from "./client.ts";
import { coded } from "./errors.ts";
import type { HttpSocket } from "./outgoing.ts";

function ipNumber(text: string): number {
  return /^\d+(\.\d+){3}$/.test(text) ? text.split(".").reduce((sum, part) => sum * 256 + Number(part), 0) : NaN;
}

/** `entry` is from NO_PROXY: a host with or without its port, a domain, or a range of IPv4 addresses. */
function excludes(entry: string, host: string, port: unknown): boolean {
  const [first, last = ""] = entry.split(/\s*-\s*/);
  if (ipNumber(host) >= ipNumber(first) && ipNumber(host) <= ipNumber(last)) return true;
  if (entry.startsWith(".")) return `.${host}`.endsWith(entry);
  return entry.startsWith("*.") ? host.endsWith(entry.slice(1)) : ["*", host, `${host}:${port}`].includes(entry);
}

export class Proxy {
  readonly #url: URL;
  readonly #exceptions: string[];
  readonly #headers: Record<string, string> = {};

  constructor(url: URL, exceptions: string) {
    this.#url = url;
    this.#exceptions = exceptions.toLowerCase().split(",").map((entry) => entry.trim());
    if (url.username || url.password) this.#headers["proxy-authorization"] = `Basic ${Buffer.from(decodeURIComponent(`${url.username}:${url.password}`)).toString("base64")}`;
  }

  appliesTo({ host, port, socketPath }: Options): boolean {
    return !socketPath && !this.#exceptions.some((entry) => excludes(entry, (host || "localhost").toLowerCase(), port));
  }

  connect({ timeout }: Options): HttpSocket {
    const { protocol, hostname, port } = this.#url;
    return connect({ host: hostname.replace(/^\[|\]$/g, ""), port: port || (protocol === "https:" ? 443 : 80), timeout }, protocol === "https:");
  }

  /** A request without TLS names its whole URL to the proxy. */
  redirect(request: ClientRequest, options: Options): void {
    if (request.protocol !== "http:" || !this.appliesTo(options)) return;
    for (const [name, value] of Object.entries(this.#headers)) request.setHeader(name, value);
    request.setHeader("proxy-connection", request.shouldKeepAlive ? "keep-alive" : "close");
    if (request.path.startsWith("/")) request.path = `http://${String(request.getHeader("host") ?? `${options.host}:${options.port}`)}${request.path}`;
  }

  /** Opens a TLS socket to the server through CONNECT. */
  tunnel(options: Options, done: OnSocket): void {
    const path = `${options.host?.includes(":") ? `[${options.host}]` : options.host}:${options.port}`;
    const failure = (reason: string): Error => coded(Error, "ERR_PROXY_TUNNEL", `Failed to establish tunnel to ${path} via ${this.#url.origin}: ${reason}`);
    const { request } = require("node:http") as typeof import("node:http");
    const opening = request({ method: "CONNECT", path, headers: { ...this.#headers, host: path }, setDefaultHeaders: false, timeout: options.timeout, createConnection: () => this.connect(options) });
    opening.on("error", done).on("timeout", () => opening.destroy(failure(`timed out after ${options.timeout}ms`))).end();
    opening.on("connect", ({ statusCode, statusMessage }, socket) => {
      try {
        if (statusCode !== 200) throw Object.assign(failure(`HTTP/1.1 ${statusCode} ${statusMessage}`), { statusCode });
        done(null, connect({ ...options, socket: socket.setTimeout(0) }, true));
      } catch (error) {
        socket.destroy();
        done(error as Error);
      }
    });
  }
}

export function proxyFrom(variables: Record<string, string | undefined>, protocol: string): Proxy | undefined {
  const read = (name: string): string => variables[name] || variables[name.toUpperCase()] || "";
  const text = read(`${protocol.slice(0, -1)}_proxy`);
  if (!/^https?:\/\//.test(text)) return undefined;
  // The URL may have a password, so the message leaves it out.
  if (/[\r\n]/.test(text) || !URL.canParse(text)) throw coded(Error, "ERR_PROXY_INVALID_CONFIG", `Invalid proxy URL for ${protocol}`);
  return new Proxy(new URL(text), read("no_proxy"));
}
