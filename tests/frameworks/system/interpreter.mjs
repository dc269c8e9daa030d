// `node interpreter.mjs DIRECTORY` performs the operations of tests/frameworks/system/README.md.

import { createHash } from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import net from "node:net";
import { createInterface } from "node:readline";

const PATTERN = Buffer.from(Array.from({ length: 502 }, (_, index) => index % 251));
const [files, connections] = [new Map(), new Map()];
let root;

const at = (path) => `${root}/${path}`;
const octal = (text) => parseInt(text, 8);
const digest = (content) => `${content.length} ${createHash("sha256").update(content).digest("hex").slice(0, 8)}`;
const failure = (code) => Object.assign(new Error(code), { code });
const file = (slot) => opened(files, slot);
const connection = (slot) => opened(connections, slot);

function opened(slots, slot) {
  if (!slots.has(slot)) throw failure("unopened");
  return slots.get(slot);
}

function data(text) {
  const [length, start] = text.split(":").map(Number);
  const bytes = Buffer.alloc(length);
  // In a pod, `fill` interprets a loop over the bytes.
  for (let count = PATTERN.copy(bytes, 0, start, start + 251); count < length; count *= 2) bytes.copyWithin(count, 0, count);
  return bytes;
}

function describe(status) {
  const sizes = status.isFile() ? ` ${status.size} ${status.nlink}` : "";
  return `${status.mode.toString(8)} ${status.mtimeMs <= 1e12 ? status.mtimeMs : "recent"}${sizes}`;
}

function read(descriptor, count, position) {
  const buffer = Buffer.alloc(count);
  return buffer.subarray(0, fs.readSync(descriptor, buffer, 0, count, position));
}

class Connection {
  constructor(socket) {
    this.socket = socket.on("error", (error) => (this.error = error));
    for (const event of ["readable", "end", "error"]) socket.on(event, () => this.wake?.());
  }

  send(parts) {
    this.socket.cork();
    for (const part of parts) this.written = new Promise((done) => this.socket.write(part, done));
    this.socket.uncork();
  }

  async flush() {
    const error = await this.written;
    if (error) throw this.error ?? error;
  }

  async receive(total, chunk) {
    const parts = [];
    while (total > 0 && !this.error && !this.socket.readableEnded) {
      const part = this.socket.read(Math.min(total, chunk, this.socket.readableLength || 1));
      if (part) total -= parts[parts.push(part) - 1].length;
      else await this.change();
    }
    return `${digest(Buffer.concat(parts))} ${total ? (this.error?.code ?? "end") : "ok"}`;
  }

  change() {
    return new Promise((done) => (this.wake = done));
  }

  async idle(milliseconds) {
    await once(this.socket.setTimeout(milliseconds), "timeout");
    return `${this.socket.setTimeout(0).readableLength} ETIMEDOUT`;
  }

  async flood(milliseconds) {
    this.socket.setTimeout(milliseconds, () => this.wake(failure("ETIMEDOUT")));
    for (let count = 0; count < 1024; count++) {
      this.send([Buffer.alloc(1 << 16)]);
      const flushed = this.flush();
      const timeout = await Promise.race([flushed, new Promise((done) => (this.wake = (error) => error && done(error)))]);
      if (timeout) throw timeout;
    }
  }
}

const operations = {
  begin(name) {
    process.umask(0o22);
    root = `${process.argv[2]}/${name}`;
    fs.mkdirSync(root, { recursive: true });
  },
  end() {
    for (const slot of files.keys()) operations.close(slot);
    for (const { socket } of connections.values()) socket.destroy();
    connections.clear();
    fs.rmSync(root, { recursive: true, force: true });
  },
  open(slot, path, flags, mode) {
    const descriptor = fs.openSync(at(path), flags.split(",").reduce((all, name) => all | fs.constants[`O_${name}`], 0), octal(mode));
    if (fs.fstatSync(descriptor).isDirectory()) slot = "directory";
    if (files.has(slot)) operations.close(slot);
    files.set(slot, descriptor);
  },
  close(slot) {
    fs.closeSync(file(slot));
    files.delete(slot);
  },
  many(path, count) {
    const descriptors = [];
    try {
      while (descriptors.length < +count) descriptors.push(fs.openSync(at(path)));
      return digest(Buffer.concat(descriptors.map((descriptor) => read(descriptor, 1, null))));
    } finally {
      for (const descriptor of descriptors) fs.closeSync(descriptor);
    }
  },
  same(...paths) {
    const [one, other] = paths.map((path) => fs.statSync(at(path)));
    return one.dev === other.dev && one.ino === other.ino;
  },
  read: (slot, count) => digest(read(file(slot), +count, null)),
  write: (slot, text) => fs.writeSync(file(slot), data(text)),
  writev: (slot, ...texts) => fs.writevSync(file(slot), texts.map(data)),
  pread: (slot, count, offset) => digest(read(file(slot), +count, +offset)),
  pwrite: (slot, text, offset) => fs.writeSync(file(slot), data(text), 0, parseInt(text), +offset),
  ftruncate: (slot, length) => fs.ftruncateSync(file(slot), +length),
  truncate: (path, length) => fs.promises.truncate(at(path), +length),
  fsync: (slot) => fs.fsyncSync(file(slot)),
  fstat: (slot) => describe(fs.fstatSync(file(slot))),
  stat: (path) => fs.promises.stat(at(path)).then(describe),
  lstat: (path) => describe(fs.lstatSync(at(path))),
  fchmod: (slot, mode) => fs.fchmodSync(file(slot), octal(mode)),
  chmod: (path, mode) => fs.chmodSync(at(path), octal(mode)),
  umask: (mask) => process.umask(octal(mask)),
  utimes: (path, milliseconds) => fs.utimesSync(at(path), 1, milliseconds / 1000),
  mkdir: (path, mode) => fs.mkdirSync(at(path), octal(mode)),
  rmdir: (path) => fs.rmdirSync(at(path)),
  unlink: (path) => fs.unlinkSync(at(path)),
  rename: (from, to) => fs.renameSync(at(from), at(to)),
  link: (from, to) => fs.linkSync(at(from), at(to)),
  symlink: (target, path) => fs.symlinkSync(target[0] === "/" ? root + target : target, at(path)),
  readlink: (path) => fs.readlinkSync(at(path)).replace(root, ""),
  list: (path) => `[${fs.readdirSync(at(path), { withFileTypes: true }).map((entry) => `${entry.name} ${entry.isSymbolicLink()} ${entry.isDirectory()}`).sort()}]`,
  readfile: (path) => digest(fs.readFileSync(at(path))),
  writefile: (path, text) => fs.writeFileSync(at(path), data(text)),
  appendfile: (path, text) => fs.promises.appendFile(at(path), data(text)),

  async connect(slot, host, port) {
    const socket = net.connect({ host, port: +port, allowHalfOpen: true });
    await once(socket, "connect");
    connections.set(slot, new Connection(socket));
  },
  send: (slot, ...texts) => connection(slot).send(texts.map(data)),
  receive: (slot, total, chunk) => connection(slot).receive(+total, +chunk),
  idle: (slot, milliseconds) => connection(slot).idle(+milliseconds),
  flood: (slot, milliseconds) => connection(slot).flood(+milliseconds),
  flush: (slot) => connection(slot).flush(),
  shutdown: (slot) => void connection(slot).socket.end(),
  hangup: (slot) => connection(slot).socket.destroySoon(),
  reset: (slot) => void connection(slot).socket.resetAndDestroy(),
};

for await (const line of createInterface({ input: process.stdin })) {
  const [name, ...words] = line.split(" ");
  try {
    console.log(String((await operations[name](...words)) ?? "ok"));
  } catch (error) {
    if (!error.code) throw error;
    console.log(error.code);
  }
}
