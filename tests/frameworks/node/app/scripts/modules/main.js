// Live bindings, cycles, top-level await and CommonJS, as Node.js links them.

import { createRequire } from "node:module";
import * as all from "./index.js";
import Anonymous, { count, increment, receiver } from "./counter.js";
import legacy, { named } from "./legacy.cjs";

const hide = (count) => count + 1;
increment();
console.log({ count }, hide(5), all.count, all.renamed, all.inner.count, all.late, Object.keys(all).sort().join(), Anonymous.name, receiver());
console.log(legacy.default, named, legacy.isSloppy, createRequire(import.meta.url)("../../package.json").name, /^\p{Lu}$/u.test("Ë"));
console.log((await import(`./${"counter"}.js`)).count, await import(`./${"missing"}.js`).catch((error) => error.code));
console.log(/main\.js:\d+/.exec(new Error("here").stack)[0]);
process.nextTick(console.log, "tick");
queueMicrotask(() => console.log("microtask"));
