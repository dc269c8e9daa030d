// Replaces `@hono/node-server`, which would turn each Request into Node.js's messages and back.

import type { Fetch } from "../../runtime/application.ts";
import { type Exchange, fromFetch, peerOf } from "../exchange.ts";
import { Server } from "./http-server.ts";

interface Options {
  fetch: Fetch;
  port?: number;
  serverOptions?: object;
}

/** The variables, and what the package's helpers read from Node.js's request. */
function bindings({ head }: Exchange): object {
  return Object.create(process.env, { incoming: { value: { url: head.target, socket: peerOf(head.peer) } } }) as object;
}

export function createAdaptorServer({ fetch, serverOptions }: Options): Server {
  return Object.assign(new Server(serverOptions), { _serve: fromFetch(fetch, bindings), _servesSockets: false });
}

export function serve(options: Options, onListening?: (address: unknown) => void): Server {
  const server = createAdaptorServer(options);
  return server.listen(options.port ?? 3000, () => onListening?.(server.address()));
}
