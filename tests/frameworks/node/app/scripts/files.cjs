// Probes for builtins.cjs: files in the working directory.

const { once } = require("node:events");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const { text } = require("node:stream/consumers");
const { pipeline } = require("node:stream/promises");

const { promises } = fs;
const modeOf = (name) => fs.statSync(name).mode.toString(8);
const codeOf = (call) => call.then(() => "ok", ({ code }) => code);

module.exports = {
  async modes() {
    process.umask(0o27);
    fs.mkdirSync("m/n", { recursive: true, mode: 0o711 });
    fs.writeFileSync("m/default", "");
    fs.writeFileSync("m/secret", "", { mode: 0o600 });
    await pipeline(["a"], fs.createWriteStream("m/script", { mode: 0o777 }));
    const file = await promises.open("m/changed", "w");
    await file.chmod("464");
    await file.close();
    fs.cpSync("m", "copy", { recursive: true });
    const access = await Promise.all(["m/script", "m/secret"].map((name) => codeOf(promises.access(name, fs.constants.X_OK))));
    return [process.umask(0o22), fs.readdirSync("copy").map((name) => modeOf(`copy/${name}`)), modeOf(fs.mkdtempSync("t")), access];
  },
  async volume() {
    const [{ uid, gid }, { bavail, blocks, type }, directory] = [fs.statSync("."), fs.statfsSync("."), await promises.open(".")];
    return [uid === process.getuid(), uid === os.userInfo().uid, fs.chownSync(".", uid, gid), bavail > 0 && bavail <= blocks, type > 0, await directory.sync(), await codeOf(directory.read()), await directory.close()];
  },
  manyFiles: () => Array.from({ length: 1100 }, () => fs.openSync(".")).map((fd) => fs.closeSync(fd)).length,
  async laterWrites() {
    const file = await promises.open("log", "w+");
    setTimeout(() => fs.appendFileSync("log", "later"), 1);
    let content = "";
    for (let tries = 0; !content && tries < 5000; tries++) content = await file.readFile("utf8");
    return [content, await file.close()];
  },
  async links() {
    fs.mkdirSync("p/q", { recursive: true });
    fs.symlinkSync(path.resolve("p/q"), "absolute");
    fs.writeFileSync("absolute/../beside", "");
    fs.renameSync("absolute", "absolute/../moved");
    return [fs.readlinkSync("p/moved") === path.resolve("p/q"), fs.readdirSync("p"), await codeOf(promises.unlink("p/beside/"))];
  },
  // graceful-fs replaces the function with one that caches.
  replacedCwd() {
    const { cwd } = process;
    process.cwd = () => "/stale";
    const names = fs.readdirSync("p");
    process.cwd = cwd;
    return names;
  },
  async fileHandles() {
    fs.writeFileSync("lines", "Zoë\r\n\nlast");
    const [file, other, lines] = [await promises.open("lines"), await promises.open("lines"), []];
    for await (const line of file.readLines()) lines.push(line);
    return [lines, await text(other.readableWebStream()), await other.close()];
  },
  async watch() {
    fs.mkdirSync("w/inner", { recursive: true });
    fs.writeFileSync("w/old", "");
    const seen = [];
    for (const [target, options, change] of [
      ["w", {}, () => fs.mkdirSync("w/new")],
      ["w/old", { encoding: "buffer" }, () => fs.appendFileSync("w/old", "a")],
      ["w", { recursive: true }, () => fs.writeFileSync("w/inner/deep", "")],
      ["w", {}, () => fs.rmSync("w/old")],
    ]) {
      const watcher = fs.watch(target, options);
      change();
      seen.push(await once(watcher, "change"));
      await Promise.all([once(watcher, "close"), watcher.close()]);
    }
    const controller = new AbortController();
    const events = promises.watch("w", { signal: controller.signal });
    const [first] = await Promise.all([events.next(), promises.mkdir("w/promised")]);
    controller.abort();
    // It does not keep the process running.
    fs.watch("w", { persistent: false });
    return [seen, { ...first.value }, await codeOf(events.next()), await codeOf(promises.watch("absent").next())];
  },
  watchFile: () => new Promise((done) => {
    const [seen, steps] = [[], [() => (fs.writeFileSync("draft", "abc"), fs.renameSync("draft", "polled")), () => fs.rmSync("polled"), () => (fs.unwatchFile("polled"), done(seen))]];
    fs.watchFile("polled", { interval: 10 }, (current, previous) => (seen.push([current.size, previous.size, current.isFile()]), steps.shift()()));
  }),
  nullDevice: () => [fs.writeFileSync(os.devNull, "a"), fs.readFileSync(os.devNull, "utf8")],
};
