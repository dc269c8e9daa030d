// Replaces `@hono/node-server`, which would turn each Request into Node.js's messages and back.

import { EventEmitter } from "node:events";
import type { Fetch } from "../../runtime/application.ts";
import { type Exchange, fromFetch, listen } from "../exchange.ts";

interface Options {
  fetch: Fetch;
  port?: number;
}

/** The variables, and what the package's helpers read from Node.js's request. */
function bindings({ path }: Exchange): object {
  return { __proto__: process.env, incoming: { url: path, socket: { remoteAddress: "127.0.0.1", remoteFamily: "IPv4" } } };
}

export function createAdaptorServer({ fetch, port = 3000 }: Options): { listen(...args: unknown[]): object } {
  const address = { address: "::", family: "IPv6", port };
  const server = Object.assign(new EventEmitter(), {
    address: () => address,
    close: (callback?: () => void) => callback?.(),
    listen(...args: unknown[]): object {
      listen(fromFetch(fetch, bindings));
      const callback = args.find((argument) => typeof argument === "function");
      if (callback) server.once("listening", () => callback(address));
      process.nextTick(() => server.emit("listening"));
      return server;
    },
  });
  return server;
}

export function serve(options: Options, onListening?: (address: object) => void): object {
  return createAdaptorServer(options).listen(onListening);
}
