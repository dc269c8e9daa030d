import { db } from "euston";
import { Hono } from "hono";

const app = new Hono();

app.get("/", (c) => c.text(`${process.env.GREETING}, world!\n`));

// All replicas share the database, and it outlives them.
app.post("/visits", (c) => {
  const sql = "INSERT INTO counters (name, count) VALUES (?, 1) ON CONFLICT DO UPDATE SET count = count + 1 RETURNING count";
  const [{ count }] = db.query<{ count: number }>(sql, "visits");
  console.log(`counted visit ${count}`);
  return c.text(`Visit ${count}\n`);
});

export default app;
