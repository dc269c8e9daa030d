// The server that requests.js calls: in a driver, or in the application behind its Service.

import { buffer } from "node:stream/consumers";

let open = 0;

const ROUTES = {
  async seen(req, res) {
    const { url, headers, rawHeaders, socket } = req;
    res.end(JSON.stringify({ url, headers, rawHeaders, port: socket.remotePort, size: (await buffer(req)).length }));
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
