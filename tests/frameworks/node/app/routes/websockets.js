// An echo server on ws, and clients of such a server.

import { once } from "node:events";
import Client, { WebSocketServer } from "ws";

/** @param {import("node:http").Server} server */
export function acceptWebSockets(server) {
  const room = new WebSocketServer({ noServer: true });
  return server.on("upgrade", (req, socket, head) => {
    if (req.url === "/forbidden") return socket.end("HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n");
    room.handleUpgrade(req, socket, head, (client) => {
      client.send(JSON.stringify([req.url, req.headers.cookie, Object.keys(req.headers).filter((name) => name.startsWith("euston"))]));
      client.on("message", (data, binary) => (String(data) === "leave" ? client.close(4000, "asked") : client.send(data, { binary })));
    });
  }).on("stopping", () => room.clients.forEach((client) => client.close(1001)));
}

/** Talks to that server through the browser's interface, which ws also has. */
async function converse(socket) {
  const received = [];
  socket.binaryType = "arraybuffer";
  socket.addEventListener("open", () => ["Zoë", new Uint8Array(70_000).fill(7), "leave"].forEach((data) => socket.send(data)));
  socket.onmessage = ({ data }) => received.push(typeof data === "string" ? data : [data.byteLength, new Uint8Array(data).at(-1)]);
  const { code, reason } = await new Promise((done) => Object.assign(socket, { onclose: done, onerror: () => received.push("error") }));
  return [received, socket.protocol, code, reason, socket.readyState];
}

export const WEBSOCKETS = {
  ws: ({ host, port }) => converse(new Client(`ws://${host}:${port}/a?b`, ["chat"], { headers: { cookie: "c=d" } })),
  "refused WebSocket": async ({ host, port }) => (await once(new Client(`ws://${host}:${port}/forbidden`), "error"))[0].message,
  "global WebSocket": ({ host, port }) => converse(new (globalThis.WebSocket ?? Client)(`ws://${host}:${port}/`, "chat")),
};
