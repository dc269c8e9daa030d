// The users and their sessions, in a SQLite file.

import { randomBytes, scryptSync, timingSafeEqual } from "node:crypto";
import { DatabaseSync } from "node:sqlite";
import session from "express-session";

const db = new DatabaseSync("shop.db");

export function addUser(name, password) {
  const salt = randomBytes(16);
  db.prepare("INSERT INTO users VALUES (?, ?, ?)").run(name, salt, scryptSync(password, salt, 32));
}

export function hasPassword(name, password) {
  const user = db.prepare("SELECT salt, hash FROM users WHERE name = ?").get(name);
  return user !== undefined && timingSafeEqual(user.hash, scryptSync(password, user.salt, 32));
}

export class SqliteStore extends session.Store {
  get(id, done) {
    const row = db.prepare("SELECT data FROM sessions WHERE id = ?").get(id);
    done(null, row && JSON.parse(row.data));
  }

  set(id, data, done) {
    db.prepare("REPLACE INTO sessions VALUES (?, ?)").run(id, JSON.stringify(data));
    done();
  }

  destroy(id, done) {
    db.prepare("DELETE FROM sessions WHERE id = ?").run(id);
    done();
  }
}
