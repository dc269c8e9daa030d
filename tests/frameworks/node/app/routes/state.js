// What a process keeps between requests.

import { EventEmitter, once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { Router } from "express";
import { rateLimit } from "express-rate-limit";
import session from "express-session";

export const state = Router();

const sessions = session({ secret: crypto.randomUUID(), resave: false, saveUninitialized: false });
state.get("/login", sessions, (req, res) => ((req.session.user = "member"), res.send("ok")));
state.get("/user", sessions, (req, res) => res.send(req.session.user ?? "anonymous"));

state.get("/limited", rateLimit({ windowMs: 600_000, limit: 5, validate: false }), async (req, res) => res.send(await sleep(200, "passed")));

let ticks = 0;
setInterval(() => ticks++, 50).unref();
state.get("/ticks", (req, res) => res.json(ticks));

const news = new EventEmitter();
state.get("/listen", async (req, res) => res.json(await once(news, "item")));
state.get("/announce", (req, res) => res.json(news.emit("item", "news")));
