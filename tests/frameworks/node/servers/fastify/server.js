import formbody from "@fastify/formbody";
import files from "@fastify/static";
import Fastify from "fastify";

const schema = { body: { type: "object", required: ["name"], properties: { name: { type: "string" } } } };

const app = Fastify({ logger: true });
app.register(formbody);
app.register(files, { root: `${import.meta.dirname}/public` });
app.get("/", (request, reply) => reply.header("set-cookie", "seen=yes").send(`Hello, ${request.query.name}`));
app.post("/", { schema }, async (request) => `Hello, ${request.body.name}`);

await app.listen({ port: Number(process.env.PORT ?? 3000) });
