// Answers /NAME with the results of the cases that the generator NAME yields.

import { createServer } from "node:http";
import * as crypto from "./crypto.js";
import * as intl from "./intl.js";
import * as passwords from "./passwords.js";
import * as wasm from "./wasm.js";
import * as zlib from "./zlib.js";

const suites = { ...crypto, ...intl, ...passwords, ...wasm, ...zlib };

const server = createServer(async ({ url }, response) => {
  const results = {};
  for (const [name, run] of suites[url.slice(1)]?.() ?? []) {
    try {
      results[name] = await run();
    } catch (error) {
      results[name] = { error: error.name, message: error.message };
    }
  }
  response.end(JSON.stringify(results));
});
server.listen(Number(process.env.NATIVE_PORT ?? 3000), () => console.log(`${server.address().port}`));
