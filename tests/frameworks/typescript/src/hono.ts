import { McpServer } from "@modelcontextprotocol/sdk/server/mcp.js";
import { WebStandardStreamableHTTPServerTransport } from "@modelcontextprotocol/sdk/server/webStandardStreamableHttp.js";
import { eq } from "drizzle-orm";
import { integer, sqliteTable, text } from "drizzle-orm/sqlite-core";
import { drizzle } from "drizzle-orm/sqlite-proxy";
import { db, kv, publish } from "euston";
import { Hono } from "hono";
import { compress } from "hono/compress";
import { getCookie, setCookie } from "hono/cookie";
import { streamSSE } from "hono/streaming";
import * as jose from "jose";
import { marked } from "marked";
import { log } from "wasi:logging/logging@0.1.0-draft";
import { z } from "zod";
import { total } from "./prices.ts";
import { isAccepted } from "./verdicts.mjs";

const SELF = "http://frameworks";
const sleep = (milliseconds: number) => new Promise((done) => setTimeout(done, milliseconds));
const add = (note: string) => db.run("INSERT INTO notes (text) VALUES (?)", note);
const notes = sqliteTable("notes", { id: integer().primaryKey(), text: text().notNull() });
const orm = drizzle(db.proxy);

export const app = new Hono();

app.get("/", (c) => c.text("Hono"));
app.get("/empty", (c) => c.body(null, 204));
app.get("/host", (c) => c.text(`${c.req.header("host")} ${c.req.header("x-name")}`));
app.get("/cookies", (c) => {
  setCookie(c, "a", "1");
  setCookie(c, "b", "2");
  return c.json(getCookie(c));
});
app.all("/echo", (c) => new Response(c.req.raw.body));
app.post("/clone", async (c) => c.json([await c.req.raw.clone().text(), await c.req.text()]));
app.post("/form", async (c) => {
  const { name, file } = await c.req.parseBody();
  return c.json([name, file instanceof File ? await file.text() : null]);
});
app.get("/stream", (c) =>
  streamSSE(c, async (stream) => {
    stream.onAbort(() => kv.set("stream", "aborted"));
    for (let count = 0; count < Number(c.req.query("count")) && !stream.aborted; count++) {
      await stream.writeSSE({ data: String(count) });
      await stream.sleep(20);
    }
  }),
);
app.get("/slow", (c) => sleep(2000).then(() => c.text("slow")));
app.get("/redirect", (c) => c.redirect("/"));
app.get("/compressed", compress({ threshold: 0 }), (c) => c.text("small"));
app.get("/prices", (c) => c.json(total(undefined)));
app.get("/wit", (c) => (log("info", "wit", "imported"), c.text("logged")));

app.get("/fetch/redirect", () => fetch(`${SELF}/redirect`));
app.get("/fetch/gzip", () => fetch(`${SELF}/compressed`, { headers: { "accept-encoding": "gzip" } }));
app.post("/fetch/echo", (c) => fetch(`${SELF}/echo`, { method: "POST", body: c.req.raw.body }));
app.get("/fetch/form", () => {
  const body = new FormData();
  body.set("name", "Zoë");
  body.set("file", new File(["content"], "a.txt"));
  return fetch(`${SELF}/form`, { method: "POST", body });
});
app.get("/fetch/timeout", (c) => fetch(`${SELF}/slow`, { signal: AbortSignal.timeout(50) }).catch((error) => c.text(error.name)));
app.get("/fetch/refused", (c) => fetch(`${SELF}:81/`, { signal: AbortSignal.timeout(30_000) }).catch((error) => c.text(error.name)));

let served = 0;
app.get("/served", (c) => c.json(++served));
app.get("/leftovers", (c) => {
  setTimeout(() => total(undefined), 10);
  setInterval(() => add("interval"), 5000);
  Promise.reject(new Error("never handled"));
  void fetch(`${SELF}/`);
  db.run("BEGIN");
  add("left open");
  return c.text("left");
});
app.get("/never", () => new Promise<never>(() => {}));
app.get("/wait-until", (c) => {
  c.executionCtx.waitUntil(sleep(1500).then(() => add("later")));
  return c.text("accepted");
});

app.get("/sql/count/:text", (c) => c.json(db.query("SELECT count(*) AS n FROM notes WHERE text = ?", c.req.param("text"))[0].n));
app.get("/sql/types", (c) => c.json(Object.values(db.query("SELECT ? a, ? b, ? c, ? d, ? e, ? f, ? g", -1, 1.5, -(2n ** 60n), "é", null, true, Uint8Array.of(7))[0]).map((cell) => `${typeof cell} ${cell}`)));
app.get("/sql/rollback", (c) => {
  db.query("BEGIN");
  add("undone");
  db.query("ROLLBACK");
  return c.text("rolled back");
});
app.get("/sql/transaction", async (c) => {
  const { changes } = db.transaction(() => add("kept"));
  const failed = db.transaction(async () => (add("undone"), await sleep(1), db.run("INSERT INTO missing VALUES (1)")));
  return c.json([changes, await failed.catch((error) => error.message.includes("no such table"))]);
});
app.get("/drizzle", async (c) => {
  await orm.transaction((tx) => tx.insert(notes).values({ id: 100, text: "drizzle" }));
  await orm.transaction(async (tx) => (await tx.insert(notes).values({ text: "undone" }), tx.rollback())).catch(() => {});
  const find = (id: number) => orm.select().from(notes).where(eq(notes.id, id)).get();
  return c.json([await find(100), (await find(999)) ?? null]);
});

app.get("/kv", (c) => {
  kv.set("name", "Zoë");
  kv.set("gone", "soon");
  kv.delete("gone");
  return c.json([kv.get("name"), kv.get("gone") ?? null, kv.increment("count", 2), kv.increment("count", -5), kv.keys()]);
});
app.get("/kv/:key", (c) => c.text(kv.get(c.req.param("key")) ?? ""));
app.get("/events/publish", async (c) => (await publish("note.added", { text: "Zoë" }), c.text("published")));
app.post("/events/received", async (c) => (kv.set("event", `${c.req.header("ce-type")} ${(await c.req.json()).text}`), c.body(null, 204)));

// The test makes the keys with Node.js, and verifies the result there.
app.post("/jose", async (c) => {
  const { alg, token, publicJwk, publicPem, privateJwk, privatePem } = await c.req.json();
  const publicKeys = [await jose.importJWK(publicJwk, alg), await jose.importSPKI(publicPem, alg)];
  const verified = await Promise.all([...publicKeys, jose.createLocalJWKSet({ keys: [publicJwk] })].map((key) => jose.jwtVerify(token, key as never)));
  const forged = await jose.jwtVerify(token.replace(/\.[^.]+\./, ".e30."), publicKeys[0]).catch((error) => error.code);
  const privateKeys = [await jose.importJWK(privateJwk, alg), await jose.importPKCS8(privatePem, alg)];
  const tokens = await Promise.all(privateKeys.map((key) => new jose.SignJWT({ sub: "guest" }).setProtectedHeader({ alg }).sign(key)));
  return c.json({ subjects: verified.map(({ payload }) => payload.sub), forged, tokens });
});
app.post("/verdict", async (c) => c.json(await isAccepted(await c.req.json())));
app.post("/zod", async (c) => c.json(z.object({ email: z.email() }).safeParse(await c.req.json()).success));
app.post("/marked", async (c) => c.html(await marked.parse(await c.req.text())));
app.post("/mcp", async (c) => {
  const server = new McpServer({ name: "frameworks", version: "1" });
  server.registerTool("double", { inputSchema: { n: z.number() } }, ({ n }) => ({ content: [{ type: "text", text: String(2 * n) }] }));
  const transport = new WebStandardStreamableHTTPServerTransport();
  await server.connect(transport);
  return transport.handleRequest(c.req.raw);
});
