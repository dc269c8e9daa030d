// The first argument names a way to run and to end.

const readline = require("node:readline/promises");

const { log } = console;
process.on("exit", (code) => log("exit", code));

const CASES = {
  arguments: () => log(process.argv.slice(3), process.env.NAME, require.main === module, process.stdin.isTTY, process.stdout.isTTY, require("semver").inc("1.2.3", "minor")),
  order() {
    Promise.resolve().then(() => (log("promise"), process.nextTick(log, "tick in promise"), queueMicrotask(() => log("microtask"))));
    process.nextTick(log, "tick");
    setTimeout(() => {
      setTimeout(log, 50, "timer");
      setImmediate(() => (log("first immediate"), process.nextTick(log, "tick in immediate")));
      setImmediate(log, "second immediate");
      clearImmediate(setImmediate(log, "cleared"));
      clearTimeout(Number(setTimeout(log, 1, "cleared")));
    });
    setTimeout(log, 600_000, "unreferenced").unref();
    let count = 0;
    process.once("beforeExit", () => {
      const interval = setInterval(() => (log("interval", ++count), count === 3 && clearInterval(interval)), 1);
    });
    process.exitCode = 3;
  },
  exit() {
    setInterval(() => {}, 1000);
    process.stdout.write("no line feed, ");
    try {
      process.exit(4);
    } finally {
      log("unreachable");
    }
  },
  throws: () => setTimeout(() => JSON.parse("invalid")),
  rejects: () => Promise.reject(new Error("never handled")),
  listens() {
    process.on("uncaughtException", (error, origin) => log(error.message, origin));
    process.once("unhandledRejection", (error) => log("rejection", error.message));
    for (const name of ["first", "second"]) Promise.reject(new Error(name));
    const late = Promise.reject(new Error("handled in time"));
    process.nextTick(() => late.catch(() => {}));
    setTimeout(() => {
      throw new Error("third");
    });
  },
  async lines() {
    for await (const line of readline.createInterface({ input: process.stdin })) log([line]);
  },
  async question() {
    const terminal = readline.createInterface(process.stdin, process.stdout);
    log([await terminal.question("Name: ")]);
    terminal.close();
  },
  input: () => log([require("fs").readFileSync(0, "utf8")]),
  // The engine's default limit for objects is 32 MiB.
  heap: () => log(Array.from({ length: 700_000 }, (_, index) => ({ a: index, b: index, c: index, d: index })).length),
};
CASES[process.argv[2]]();
