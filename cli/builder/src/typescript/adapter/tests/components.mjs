// Loads modules of the adapter under Node.js, with the committed components.

import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { transpile } from "@bytecodealliance/jco";
import { build } from "esbuild";
import { ADAPTER } from "../build/install.mjs";
import { readComponent } from "../build/nest.mjs";

/** @param {string} contents An ES module in the adapter's directory. @param {string} name Of the component. */
export async function loadWith(contents, name) {
  const directory = mkdtempSync(join(tmpdir(), "euston-components-"));
  try {
    const { files } = await transpile(readComponent(name), { name, base64Cutoff: 0, noTypescript: true });
    for (const [path, bytes] of Object.entries(files)) if (!path.endsWith(".ts")) writeFileSync(join(directory, path.replace(/\.js$/, ".mjs")), bytes);
    const component = JSON.stringify(join(directory, `${name}.mjs`));
    const members = Object.keys((await import(JSON.parse(component)))[name]);
    const setup = (/** @type {import("esbuild").PluginBuild} */ bundler) => {
      bundler.onResolve({ filter: /^#mode\// }, ({ path }) => ({ path: join(ADAPTER, path.replace("#mode", "handler")) }));
      bundler.onResolve({ filter: /^euston:components/ }, ({ path }) => ({ path, namespace: "component" }));
      bundler.onResolve({ filter: /^\//, namespace: "component" }, ({ path }) => ({ path, external: true }));
      bundler.onLoad({ filter: /^/, namespace: "component" }, () => ({ contents: `import { ${name} as all } from ${component}; export const { ${members} } = all;` }));
      bundler.onLoad({ filter: /runtime\/snapshot\.ts$/ }, () => ({ contents: "export function needHost() {}" }));
    };
    const outfile = join(directory, "bundle.mjs");
    await build({ stdin: { contents, resolveDir: ADAPTER }, plugins: [{ name: "components", setup }], bundle: true, format: "esm", platform: "node", outfile, tsconfigRaw: {} });
    return await import(outfile);
  } finally {
    rmSync(directory, { recursive: true });
  }
}
