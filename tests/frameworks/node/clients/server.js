// Stock HTTP clients, and the WebSocket servers of Hono and Socket.IO.

import https from "node:https";
import { serve } from "@hono/node-server";
import { createNodeWebSocket } from "@hono/node-ws";
import axios from "axios";
import got from "got";
import got11 from "got-11";
import got14 from "got-14";
import { Hono } from "hono";
import { HttpsProxyAgent } from "https-proxy-agent";
import nodeFetch from "node-fetch";
import { Server } from "socket.io";
import { io } from "socket.io-client";

const host = process.env.PEER_HOST;
const failure = (promise) => promise.then(() => "no failure", (error) => [error.name, error.code]);

/** `port` is that of a server and proxy, and `secure` that of a TLS server, which only the proxy reaches as origin.test. */
const CLIENTS = {
  axios: async ({ port }) => [(await axios.post(`http://${host}:${port}/redirect`, { a: "Zoë" })).data, await failure(axios.get(`http://${host}:${port}/stall`, { timeout: 500 }).catch(() => Promise.reject(new Error())))],
  "axios with a proxy": async ({ port }) => (await axios.get("http://origin.test/a", { proxy: { protocol: "http", host, port } })).data,
  "axios without a proxy": async () => (await axios.get("http://origin.test/a")).data,
  "axios with a tunnel": async ({ port, ca }) => (await axios.get("https://origin.test/a", { ca, proxy: false, httpsAgent: Object.assign(new HttpsProxyAgent(`http://${host}:${port}`), { options: { ca } }) })).data,
  "an agent with proxyEnv": ({ port, ca }) => got("https://origin.test/b", { agent: { https: new https.Agent({ ca, proxyEnv: { HTTPS_PROXY: `http://${host}:${port}` } }) } }).json(),
  got: async ({ port }) => [await got.post(`http://${host}:${port}/redirect`, { json: { a: "Zoë" } }).json(), await failure(got(`http://${host}:${port}/stall`, { timeout: { request: 500 }, retry: { limit: 0 } }))],
  "earlier versions of got": ({ port }) => Promise.all([got11, got14].map((one) => one.post(`http://${host}:${port}/redirect`, { json: { a: "Zoë" } }).json())),
  "node-fetch": async ({ port }) => [await (await nodeFetch(`http://${host}:${port}/redirect`, { method: "POST", body: "Zoë" })).json(), await failure(nodeFetch(`http://${host}:${port}/stall`, { signal: AbortSignal.timeout(500) }).then((response) => response.text()))],
  async "socket.io-client"({ port }) {
    const socket = io(`http://${host}:${port}`, { transports: ["websocket"] });
    return socket.emitWithAck("echo", "Zoë").finally(() => socket.close());
  },
};

const app = new Hono();
const { injectWebSocket, upgradeWebSocket } = createNodeWebSocket({ app });
app.post("/client/:name", async (c) => c.json(await CLIENTS[c.req.param("name")](await c.req.json()).catch((error) => ({ error: error.stack }))));
app.get("/hono/:name", upgradeWebSocket((c) => ({ onMessage: ({ data }, socket) => socket.send(`${data}, ${c.req.param("name")}`) })));

const server = serve({ fetch: app.fetch, port: Number(process.env.NATIVE_PORT ?? 3000) }, ({ port }) => console.log(port));
// Each library would refuse the other's upgrades.
injectWebSocket({ on: (event, listener) => server.on(event, (request, ...rest) => request.url.startsWith("/hono") && listener(request, ...rest)) });
new Server(server, { destroyUpgrade: false }).on("connection", (socket) => socket.on("echo", (value, reply) => reply([value, socket.conn.transport.name])));
