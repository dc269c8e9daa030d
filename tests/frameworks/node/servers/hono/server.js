import { serve } from "@hono/node-server";
import { serveStatic } from "@hono/node-server/serve-static";
import { Hono } from "hono";
import { setCookie } from "hono/cookie";

const app = new Hono();
app.get("/", (context) => {
  setCookie(context, "seen", "yes");
  return context.text(`Hello, ${context.req.query("name")}`);
});
app.post("/", async (context) => context.text(`Hello, ${(await context.req.parseBody()).name}`));
app.use(serveStatic({ root: "./public" }));

serve({ fetch: app.fetch, port: Number(process.env.PORT ?? 3000) });
