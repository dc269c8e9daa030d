// The benchmark runs this in a pod and under Node.js, and edits VERSION.
const { once } = require("node:events");
const express = require("express");

const VERSION = 0;
const STARTED = Date.now() / 1000;
const app = express();

app.get("/", (_request, response) => response.json({ version: VERSION, started: STARTED }));

app.get("/download", async (request, response) => {
  for (let left = Number(request.query.parts); left > 0; left--) {
    if (!response.write(Buffer.alloc(65536))) await once(response, "drain");
  }
  response.end();
});

app.post("/upload", async (request, response) => {
  let size = 0;
  for await (const part of request) size += part.length;
  response.json(size);
});

app.listen(Number(process.env.PORT ?? 3000), "127.0.0.1");
