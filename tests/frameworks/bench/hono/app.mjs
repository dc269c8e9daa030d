// The application that the benchmark runs in Euston and under Node.js.
import { Hono } from "hono";

const app = new Hono();
app.get("/items/:id", (c) => c.json({ id: Number(c.req.param("id")), name: c.req.query("name") }));

export default app;
