// Stock clients. Each request has the port and credentials of a server. A pool lasts from one request to the next.

import { checkServerIdentity } from "node:tls";
import { GetObjectCommand, PutObjectCommand, S3Client } from "@aws-sdk/client-s3";
import Redis from "ioredis";
import mongoose from "mongoose";
import mysql from "mysql2/promise";
import nodemailer from "nodemailer";
import pg from "pg";
import postgres from "postgres";
import Stripe from "stripe";

const host = process.env.PEER_HOST;
const secured = (ca) => ({ ca, checkServerIdentity: (name, certificate) => checkServerIdentity("db", certificate) });

/** Each returns a function that sends a text to the server and back. */
const CLIENTS = {
  pg({ port, password, ca }) {
    const pool = new pg.Pool({ host, port, password, user: "app", database: "postgres", max: 3, ssl: secured(ca) }).on("error", () => {});
    return async (text) => (await pool.query("SELECT $1::text AS text, '2024-07-01Z'::timestamptz AS time, '\\x00ff'::bytea AS bytes", [text])).rows;
  },
  postgres({ port, password, ca }) {
    const sql = postgres({ host, port, password, user: "app", database: "postgres", max: 3, ssl: secured(ca) });
    return (text) => sql.begin((transaction) => transaction`SELECT ${text} AS text, ${sql.json({ a: 1 })} AS json`);
  },
  mysql2({ port, password, ca }) {
    const pool = mysql.createPool({ host, port, password, user: "app", database: "app", connectionLimit: 3, ssl: { ca } });
    return async (text) => (await pool.execute("SELECT ? AS text, 1.50 AS price, X'00ff' AS bytes", [text]))[0];
  },
  ioredis({ port, password, ca }) {
    const redis = new Redis({ host, port, password, tls: secured(ca) }).on("error", () => {});
    return (text) => redis.multi().set("text", text).get("text").exec();
  },
  mongoose({ port }) {
    const Note = mongoose.createConnection(`mongodb://${host}:${port}/app`, { maxPoolSize: 3 }).model("Note", { text: String, time: Date });
    return async (text) => Note.findById((await Note.create({ text, time: 0 })).id, "-_id");
  },
  nodemailer({ port, password, ca }) {
    const transport = nodemailer.createTransport({ host, port, pool: true, maxConnections: 3, requireTLS: true, tls: secured(ca), auth: { user: "app", pass: password } });
    return async (text) => (await transport.sendMail({ from: "a@example.com", to: "b@example.com", subject: text.slice(0, 6), text })).response;
  },
  s3({ port }) {
    const client = new S3Client({ endpoint: `http://${host}:${port}`, region: "us-east-1", forcePathStyle: true, credentials: { accessKeyId: "test", secretAccessKey: "test" } });
    return async (Body) => {
      const object = { Bucket: "files", Key: crypto.randomUUID() };
      await client.send(new PutObjectCommand({ ...object, Body }));
      return (await client.send(new GetObjectCommand(object))).Body.transformToString();
    };
  },
};

export default async function routes(app) {
  const pools = {};
  const schema = { body: { type: "object", required: ["port", "texts"], properties: { port: { type: "integer" } } } };
  app.post("/client/:name", { schema }, ({ params: { name }, body }) => Promise.all(body.texts.map((pools[name] ??= CLIENTS[name](body)))));
  app.post("/webhook", async ({ body, headers }) => Stripe.webhooks.constructEvent(body, headers["stripe-signature"], "secret").id);
}
