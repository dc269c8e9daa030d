// Runs under Node.js and in a pod. The drivers in the parent directory compare the two.

import "./settings.js";
import { setTimeout as sleep } from "node:timers/promises";
import debug from "debug";
import express from "express";
import { contexts } from "./routes/contexts.js";
import { messages } from "./routes/messages.js";
import { network } from "./routes/network.js";
import { state } from "./routes/state.js";
import { acceptWebSockets } from "./routes/websockets.js";

const start = { time: Date.now(), uptime: process.uptime(), random: [Math.random(), crypto.randomUUID()], isVerbose: Boolean(debug("app").enabled) };
const greeting = await sleep(10, process.env.GREETING);
if (process.env.BROKEN) throw new Error("the top level fails");

const app = express();
app.get("/", (req, res) => res.send(`${greeting}, world`));
app.get("/start", (req, res) => res.json(start));
app.get("/memory", (req, res) => res.json(process.memoryUsage.rss()));
app.use(state, contexts, messages, network);

const server = app.listen(process.env.NATIVE_PORT ?? 3456, () => console.log(`listening on ${server.address().port}`));
// A WebSocket that wakes the process must not arrive before its listener.
for (const end = Date.now() + 300; Date.now() < end; );
acceptWebSockets(server);

app.get("/on-stop/:port", (req, res) => {
  process.on("SIGTERM", () => server.emit("stopping"));
  process.on("SIGTERM", (signal) => server.close(() => process.once("beforeExit", () => fetch(`http://${process.env.PEER_HOST}:${req.params.port}/${signal}`))));
  res.end();
});
