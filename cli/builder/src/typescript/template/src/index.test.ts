// `npm test` needs no cluster. The database is in memory, and has the tables of migrations/.

import assert from "node:assert/strict";
import { test } from "node:test";
import app from "./index";

test("visits are counted", async () => {
  for (const expected of ["Visit 1\n", "Visit 2\n"]) {
    const response = await app.request("/visits", { method: "POST" });
    assert.equal(await response.text(), expected);
  }
});
