// Clients of the drivers' servers. Each request has the options of one connection.

import { lookup } from "node:dns/promises";
import { once } from "node:events";
import http from "node:http";
import https from "node:https";
import net from "node:net";
import { PassThrough } from "node:stream";
import tls from "node:tls";
import express from "express";
import Redis from "ioredis";
import pg from "pg";
import WebSocket from "ws";
import { peer } from "./peer.js";
import { REQUESTS } from "./requests.js";
import { WEBSOCKETS } from "./websockets.js";

const host = process.env.PEER_HOST;
const text = async (stream) => Buffer.concat(await stream.toArray()).toString();
let pool;

const CLIENTS = {
  lookup: () => lookup("localhost", 4),
  async tcp({ port, size }) {
    const socket = net.connect(port, host).end("a".repeat(size));
    return [(await text(socket)).length, socket.bytesRead];
  },
  async timeout({ port }) {
    const socket = net.connect({ port, host, timeout: 50 });
    await once(socket, "timeout");
    return once(socket.destroy(), "close");
  },
  async tls({ pin, size = 5, ...options }) {
    if (pin) options.checkServerIdentity = (name, { fingerprint256 }) => (fingerprint256 === pin ? undefined : Object.assign(new Error(name), { code: "NOT_PINNED" }));
    const socket = tls.connect({ host, ...options }).end("a".repeat(size));
    await once(socket, "secureConnect");
    const { subject, issuer, subjectaltname, valid_to, serialNumber, pubkey } = socket.getPeerCertificate();
    return [socket.authorized, socket.getProtocol(), socket.alpnProtocol, subject, issuer, subjectaltname, valid_to, serialNumber, pubkey.toString("hex"), (await text(socket)).length];
  },
  async "wrapped socket"({ port, startsByWrite, ...options }) {
    const { _handle } = new tls.TLSSocket(new PassThrough());
    const plain = net.connect(port, host);
    await once(plain, "connect");
    const socket = new tls.TLSSocket(plain, { secureContext: tls.createSecureContext(options) });
    if (startsByWrite) socket.write("a");
    else socket._start();
    await once(socket, "secure");
    return [typeof _handle._parentWrap.constructor, socket.ssl.verifyError(), await text(socket.end("b"))];
  },
  async https({ usesAgent, port, ...options }) {
    const request = https.request({ host, port, method: "POST", ...(usesAgent ? { agent: new https.Agent(options) } : options) });
    const [response] = await once(request.end("body"), "response");
    return [response.statusCode, await text(response)];
  },
  async http({ url }) {
    let hasLookedUp = false;
    const request = http.get(url).on("socket", (socket) => socket.once("lookup", () => (hasLookedUp = true)));
    return { body: await text((await once(request, "response"))[0]), hasLookedUp };
  },
  async wss({ port, ...options }) {
    const socket = new WebSocket(`wss://${host}:${port}/a`, options);
    return JSON.parse((await once(socket, "message").finally(() => socket.terminate()))[0]);
  },
  async postgres(options) {
    // The driver would ask for the host's name, which the certificate lacks.
    const checkServerIdentity = (name, certificate) => tls.checkServerIdentity("db", certificate);
    pool ??= new pg.Pool({ host, user: "app", database: "postgres", max: 1, allowExitOnIdle: true, ...options, ssl: { ca: options.ca, checkServerIdentity } });
    return (await pool.query("SELECT $1::text AS name, ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()", ["Zoë"])).rows;
  },
  async redis({ ca, ...options }) {
    const redis = new Redis({ host, ...options, tls: { ca, servername: "db" } });
    const results = await redis.pipeline().set(host, "Zoë").get(host).exec();
    redis.disconnect(true);
    return [results, await once(redis, "ready"), await redis.get(host), await redis.quit()];
  },
};

export const network = express.Router();
network.post("/client/:name", express.json(), async (req, res) => res.json(await CLIENTS[req.params.name](req.body).catch((error) => error.code ?? error.stack)));
network.all("/peer/*path", peer);
network.post("/request/:name", express.json(), async (req, res) => {
  const request = async () => ({ result: await { ...REQUESTS, ...WEBSOCKETS }[req.params.name]({ host, ...req.body }) });
  res.json(await request().catch((error) => ({ error: error.stack })));
});
