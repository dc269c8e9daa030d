import { Hono } from "hono";
import { query, serve } from "./host";

const app = new Hono<{ Bindings: Record<string, string> }>();

app.get("/", (c) => c.text(`${c.env.GREETING}, world!\n`));

// All replicas share the database, and it outlives them.
app.post("/visits", (c) => {
  const sql = "INSERT INTO counters VALUES (?, 1) ON CONFLICT DO UPDATE SET count = count + 1 RETURNING count";
  const [{ count }] = query(sql, "visits");
  console.log(`counted visit ${count}`);
  return c.text(`Visit ${count}\n`);
});

export const incomingHandler = serve(app);
