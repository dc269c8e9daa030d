// Clients of `node:http` and `fetch`. Each gets the host and port of a server with the routes of peer.js.

import { AsyncLocalStorage } from "node:async_hooks";
import { once } from "node:events";
import http from "node:http";
import { text } from "node:stream/consumers";
import { types } from "node:util";

const send = (options, body) => new Promise((resolve, reject) => http.request(options, resolve).on("error", reject).end(body));
const read = async (options, body) => text(await send(options, body));
const seen = async (options, body) => JSON.parse(await read({ path: "/peer/seen", ...options }, body));

/** The events of a request and its response, until both are closed. */
async function eventsOf(options, prepare = () => {}) {
  const events = [];
  const watch = (name, target, names) => {
    for (const event of names) target.on(event, (value) => events.push(`${name} ${event} ${value?.code ?? ""}`.trim()));
    return new Promise((done) => target.on("close", done));
  };
  const request = http.get(options);
  const ends = [watch("request", request, ["response", "timeout", "error", "close"])];
  request.on("response", (response) => ends.push(watch("response", response.resume(), ["aborted", "error", "end", "close"])));
  prepare(request);
  for (const end of ends) await end;
  return events;
}

export const REQUESTS = {
  path: async (peer) => (await seen({ ...peer, path: "/peer/seen/a/../b?c='d'" })).url,
  host: async (peer) => (await seen({ ...peer, headers: { host: "tenant.example" } })).headers.host,
  async body(peer) {
    const { headers, size } = await seen({ ...peer, method: "POST", auth: "a:b" }, "Zoë");
    return [headers["content-length"], headers.authorization, size];
  },
  async "streamed bodies"(peer) {
    const request = http.request({ ...peer, method: "PUT", path: "/peer/echo", headers: { expect: "100-continue" } });
    const echoed = once(request, "response").then(([response]) => text(response));
    await once(request, "continue");
    for (let count = 0; count < 8; count++) if (!request.write(String(count).repeat(100_000))) await once(request, "drain");
    request.end();
    return (await echoed).replace(/0+|1+|2+|3+|4+|5+|6+|7+/g, (run) => `${run[0]}:${run.length} `);
  },
  async "content codings of fetch"({ host, port, codings = ["br", "X-Gzip", "deflate, br", "other"] }) {
    const get = async (headers) => (await fetch(`http://${host}:${port}/peer/encoded`, { headers })).text();
    const all = [...codings.map((coding) => ({ coding, content: "hello" })), { coding: "gzip" }, { coding: "br" }];
    return Promise.all(all.map((headers) => get(headers).catch(({ name }) => name)));
  },
  head: (peer) => read({ ...peer, method: "HEAD", path: "/peer/seen" }),
  complete: (peer) => eventsOf({ ...peer, path: "/peer/seen" }),
  "timeout before the head": (peer) => eventsOf({ ...peer, path: "/peer/silent", timeout: 100 }, (request) => request.on("timeout", () => request.destroy())),
  "timeout in the body": (peer) => eventsOf({ ...peer, path: "/peer/stall", timeout: 0 }, (request) => request.on("response", () => request.setTimeout(100, () => request.destroy()))),
  signal: (peer) => eventsOf({ ...peer, path: "/peer/silent", timeout: 0, signal: AbortSignal.timeout(100) }),
  "broken body": (peer) => eventsOf({ ...peer, path: "/peer/broken", timeout: 0 }),
  async "limit of sockets"(peer) {
    const [agent, storage] = [new http.Agent({ maxSockets: 2 }), new AsyncLocalStorage()];
    const one = (index) => new Promise((done) => storage.run(index, () => http.get({ ...peer, agent, path: "/peer/open" }, (response) => done(text(response).then((open) => [Number(open), storage.getStore()])))));
    const results = await Promise.all([0, 1, 2, 3, 4].map(one));
    return [Math.max(...results.map(([open]) => open)) <= 2, results.map(([, store]) => store)];
  },
  reset: (peer) => eventsOf({ ...peer, path: "/peer/reset" }),
  refused: (peer) => eventsOf({ ...peer, port: peer.closed }),
  async "status and headers"(peer) {
    const { statusMessage, rawHeaders } = (await send({ ...peer, path: "/peer/status" })).resume();
    return [statusMessage, rawHeaders.slice(0, 2), (await seen({ ...peer, headers: { "X-Name": "Zoë" } })).rawHeaders.slice(0, 2)];
  },
  async pool(peer) {
    const [agent, ports] = [new http.Agent({ keepAlive: true }), []];
    for (const one of [agent, agent, false]) ports.push((await seen({ ...peer, agent: one })).port);
    agent.destroy();
    return ports.map((port) => ports.indexOf(port));
  },
  proxy: async (peer) => (await seen({ ...peer, path: "http://origin.test/peer/seen" })).url,
  trace: async (peer) => (await seen(peer)).headers.traceparent?.split("-")[1],
  "proxy objects": () => [new Proxy({}, {}), new Proxy(() => {}, {}), {}, new WeakSet(), process, 1].map(types.isProxy),
  "names of classes": () => [new URL("http://a"), new Headers(), new FormData(), new File([], "a")].map((value) => Object.prototype.toString.call(value)),
  "subclass of URLSearchParams"() {
    class Sorted extends URLSearchParams {
      *[Symbol.iterator]() {
        for (const name of [...super.keys()].sort()) yield [name, this.get(name)];
      }
    }
    return [...new Sorted("b=1&a=2")];
  },
};
