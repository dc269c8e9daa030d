// Bodies, headers, disconnects and errors.

import http from "node:http";
import { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import express from "express";

export const messages = express.Router();

const events = {};
let produced = 0;

function* chunks(count) {
  for (produced = 0; produced < count; produced++) yield Buffer.alloc(65_536);
}

messages.get("/download/:mib", (req, res) => pipeline(Readable.from(chunks(req.params.mib * 16)), res.type(req.query.type ?? "bin")).catch((error) => (events.download = [error.code])));
messages.get("/produced", (req, res) => res.json(produced / 16));
messages.put("/upload", async (req, res) => {
  let size = 0;
  for await (const chunk of req) size += chunk.length;
  res.json(size);
});
messages.post("/echo", (req, res) => req.pipe(res));
messages.post("/json", express.json(), (req, res) => res.status(201).json(req.body));
messages.get("/large", (req, res) => res.end("é".repeat(1_500_000)));
messages.get("/headers", (req, res) => res.cookie("a", "1").cookie("b", "2").set("x-name", req.get("x-name")).sendStatus(204));
messages.get("/file", (req, res) => res.set("etag", '"file"').sendFile("package.json", { root: ".", lastModified: false }));
messages.get("/timeout", (req, res) => res.setTimeout(20, () => res.sendStatus(408)));
messages.get("/destroyed", (req, res) => res.write("a", () => setTimeout(() => res.destroy(), 20)));
messages.get("/web", (req, res) => {
  const headers = new Headers({ a: new URL(req.url, "http://a").searchParams.get("a") });
  res.json([...headers, AbortSignal.any([new AbortController().signal]).aborted]);
});

messages.get("/urls", (req, res) => {
  const long = "a".repeat(100_000);
  for (let count = 0; count < 10; count++) new URL(`?${long}`, `http://a/?${long}`).hash = long;
  res.json(true);
});

messages.get("/events/:name", (req, res) => res.json(events[req.params.name]?.toSorted() ?? []));
messages.all("/watched/:name", (req, res) => {
  const seen = (events[req.params.name] = []);
  for (const name of ["aborted", "close"]) req.on(name, () => seen.push(`request ${name}`));
  for (const name of ["finish", "close"]) res.on(name, () => seen.push(`response ${name} ${res.writableEnded}`));
  if (req.params.name === "complete") res.end();
  else res.write("first");
});

messages.get("/self", async (req, res) => {
  const url = `http://localhost:${req.socket.localPort}`;
  const upload = new Promise((done, fail) => pipeline(Readable.from(chunks(48)), http.request(`${url}/upload`, { method: "PUT" }, done)).catch(fail));
  res.json([await (await fetch(url)).text(), String(await (await upload).toArray())]);
});
let endless = 0;
messages.get("/endless", (req, res) => (endless++, res.on("close", () => endless--).write(Buffer.alloc(100_000))));
messages.get("/unread", async (req, res) => (await fetch(`http://127.0.0.1:${req.socket.localPort}/endless`), res.json(endless)));

// These would end the native process, or work in it.
messages.get("/throws/timer", () => setTimeout(() => JSON.parse("thrown in a timer"), 5));
messages.get("/throws/promise", () => void new Promise((done) => setTimeout(done, 5)).then(() => Promise.reject(new Error("never handled"))));
messages.get("/second-server", (req, res) => http.createServer().on("error", (error) => res.send(error.message)).listen(9000));
