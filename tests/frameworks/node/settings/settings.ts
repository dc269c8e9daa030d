// The top level stays in the snapshot, unless the pod has a variable or a file that it uses.

import "dotenv/config";
import { env } from "node:process";
import express from "express";

const { DESTRUCTURED = "development" } = env;
const shared = globalThis as { key?: string };
shared.key ??= process.env.SECRET_KEY ?? "development";
process.env.ASSIGNED ??= shared.key;
const app = express();
const settings = [shared.key, process.env.ASSIGNED, DESTRUCTURED, "PRESENT" in process.env, app.get("env"), ...process.argv.slice(2)].join(" ");
const started = Date.now();

app.get("/settings", (_, response) => response.send(settings));
app.get("/started", (_, response) => response.json(started));
app.listen(process.env.PORT ?? 3000);
