// The server that requests.js calls: in a driver, or in the application behind its Service.

import { buffer } from "node:stream/consumers";
import zlib, { brotliCompressSync, deflateSync, gzipSync } from "node:zlib";

const ENCODERS = { br: brotliCompressSync, deflate: deflateSync, gzip: gzipSync, "X-Gzip": gzipSync, zstd: zlib.zstdCompressSync, other: String };
let open = 0;

const ROUTES = {
  async seen(req, res) {
    const { url, headers, rawHeaders, socket } = req;
    res.end(JSON.stringify({ url, headers, rawHeaders, port: socket.remotePort, size: (await buffer(req)).length }));
  },
  encoded({ headers: { coding, content } }, res) {
    res.writeHead(200, { "content-encoding": coding }).end(content && coding.split(", ").reduce((body, name) => ENCODERS[name](body), content));
  },
  echo: (req, res) => req.pipe(res),
  status: (req, res) => res.writeHead(299, "Fine", { "X-Name": "a" }).end(),
  silent() {},
  stall: (req, res) => res.write("part"),
  reset: (req, res) => res.destroy(),
  broken: (req, res) => res.write("part", () => setTimeout(() => res.destroy(), 300)),
  open: (req, res) => (open++, setTimeout(() => res.end(String(open--)), 50)),
};

export const peer = (req, res) => ROUTES[/\/peer\/(\w+)/.exec(req.url)[1]](req, res);
