// Fastify serves its plugins, and passes two paths to Koa and Nest.

import { Readable } from "node:stream";
import autoload from "@fastify/autoload";
import Fastify from "fastify";
import Koa from "koa";

// Node.js needs the compiler's output. In a pod, the adapter compiles the source.
const { nest } = await import(process.env.NATIVE_PORT ? "./dist/nest.js" : "./nest.ts");
const koa = new Koa({ keys: ["key"] }).use((context) => {
  context.cookies.set("name", "koa", { signed: true });
  context.body = Readable.from(["from ", context.query.name]);
});

const app = Fastify({ logger: { stream: process.stderr } }).register(autoload, { dir: `${import.meta.dirname}/plugins` });
for (const [path, handler] of [["/koa", koa.callback()], ["/nest", nest]]) app.get(path, (request, reply) => void handler(request.raw, reply.hijack().raw));
await app.listen({ port: Number(process.env.NATIVE_PORT ?? 3000) });
console.log(app.server.address().port);
