// `node:http` and `node:https`.

import { STATUS_CODES } from "unenv/node/http";
import { Server, ServerResponse } from "#mode/node/http-server.ts";
import { callable } from "./callable.ts";
import { IncomingMessage } from "./http-message.ts";
import { Agent, SecureAgent } from "./http/agent.ts";
import { ClientRequest, requestArguments } from "./http/client.ts";
import { METHODS, validateHeaderName, validateHeaderValue } from "./http/headers.ts";
import { OutgoingMessage } from "./http/outgoing.ts";
import { HEADER_BYTES_MAX } from "./http/parser.ts";
import { proxyFrom } from "./http/proxy.ts";

const common = {
  METHODS,
  STATUS_CODES,
  maxHeaderSize: HEADER_BYTES_MAX,
  ClientRequest: callable(ClientRequest),
  IncomingMessage: callable(IncomingMessage),
  OutgoingMessage: callable(OutgoingMessage),
  ServerResponse: callable(ServerResponse),
  WebSocket: globalThis.WebSocket,
  CloseEvent: globalThis.CloseEvent,
  MessageEvent: globalThis.MessageEvent,
  validateHeaderName,
  validateHeaderValue,
  /** Parsers are not pooled. */
  setMaxIdleHTTPParsers(): void {},
};

function moduleWith(OwnAgent: typeof Agent, OwnServer: typeof Server, create: (options: object, listener?: () => void) => ClientRequest): typeof common & { globalAgent: Agent } {
  const globalAgent = new OwnAgent({ keepAlive: true, scheduling: "lifo", timeout: 5000 });
  // The agent is older than the container's variables.
  globalAgent._proxy = () => (process.env.NODE_USE_ENV_PROXY === "1" ? proxyFrom(process.env, globalAgent.protocol) : undefined);
  function request(...args: unknown[]): ClientRequest {
    const [options, listener] = requestArguments(args);
    // With a `path`, the options are no longer taken for a URL.
    return create(Object.assign(options, { path: options.path ?? null, _defaultAgent: module.globalAgent }), listener);
  }
  const module = {
    ...common,
    Agent: callable(OwnAgent),
    Server: callable(OwnServer),
    globalAgent,
    createServer: (...args: unknown[]) => new OwnServer(...args),
    request,
    get: (...args: unknown[]) => request(...args).end(),
  };
  return module;
}

/** Agents for proxies look for `node:https` in the stack trace, where runtime/stack.ts shows a function of such a name. */
const named = { "node:https": (options: object, listener?: () => void) => new ClientRequest(options, listener) };

export const http = moduleWith(Agent, Server, (options, listener) => new ClientRequest(options, listener));
// Programs find a server's protocol with `instanceof`.
export const https = moduleWith(SecureAgent, class extends Server {}, named["node:https"]);
ClientRequest.defaultAgent = () => http.globalAgent;
