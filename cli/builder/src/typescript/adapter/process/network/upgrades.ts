// The loopback socket on which the node passes upgrade requests, such as those for WebSocket.

import { upgrades } from "euston:process/server@0.1.0";
import { toPairs } from "../../node/http/headers.ts";
import type { HttpSocket } from "../../node/http/outgoing.ts";
import type { Head } from "../../node/http/parser.ts";
import { peerOf } from "../exchange.ts";
import type { Server as HttpServer } from "../node/http-server.ts";
import { settings } from "../settings.ts";
import { ServerConnection } from "./http-connection.ts";
import { Server } from "./server.ts";

/** The node describes the client in these, and removes them from what a client sends. */
const OWN_HEADERS = ["euston-peer", "euston-scheme"];

function describeClient(server: HttpServer, socket: HttpSocket, head: Head): void {
  const headers = toPairs<string>(head.headers);
  const [peer = "", scheme] = OWN_HEADERS.map((own) => headers.find(([name]) => name === own)?.[1]);
  head.headers = headers.filter(([name]) => !OWN_HEADERS.includes(name)).flat();
  Object.assign(socket, peerOf(peer), { encrypted: scheme === "https", localPort: server.address()?.port });
  server.emit("connection", socket);
}

/** Until the result is closed. Without it, an upgrade request is an ordinary one. */
export function takeUpgrades(server: HttpServer): Server | undefined {
  const listener = new Server({ allowHalfOpen: true }, (socket: HttpSocket) => new ServerConnection(server, socket, (head) => describeClient(server, socket, head)));
  try {
    listener._bind("127.0.0.1", 0);
  } catch (error) {
    const reason = settings.hasSockets ? `the namespace may deny the capability sockets (${(error as Error).message})` : 'the build found no use of sockets; import "node:tls" in the project';
    return void console.warn(`warning: the HTTP server cannot emit "upgrade": ${reason}`);
  }
  upgrades(listener.address()?.port as number);
  return listener.unref();
}
