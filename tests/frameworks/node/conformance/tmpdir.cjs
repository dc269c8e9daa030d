// Replaces test/common/tmpdir.js of Node.js.

const { mkdirSync, mkdtempSync, rmSync } = require("node:fs");
const { tmpdir } = require("node:os");
const { join, resolve } = require("node:path");
const { pathToFileURL } = require("node:url");

const path = mkdtempSync(join(tmpdir(), "test-"));

module.exports = {
  path,
  refresh: () => (rmSync(path, { recursive: true, force: true }), mkdirSync(path)),
  resolve: (...names) => resolve(path, ...names),
  fileURL: (...names) => pathToFileURL(names.length > 0 ? resolve(path, ...names) : `${path}/`),
};
