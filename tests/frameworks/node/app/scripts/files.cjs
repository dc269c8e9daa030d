// Probes for builtins.cjs: files in the working directory.

const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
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
    let text = "";
    for (let tries = 0; !text && tries < 5000; tries++) text = await file.readFile("utf8");
    return [text, await file.close()];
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
  nullDevice: () => [fs.writeFileSync(os.devNull, "a"), fs.readFileSync(os.devNull, "utf8")],
};
