// What the builds of both modes know about source files.

import { existsSync } from "node:fs";
import { join, posix, resolve } from "node:path";
import { ADAPTER } from "./install.mjs";
import { ancestors } from "./packages/workspace.mjs";
import { packageSettings } from "./settings.mjs";

/** How imports are resolved. Builds for browsers leave out files and other parts of Node.js that the adapter has. @type {import("esbuild").BuildOptions} */
export const RESOLUTION = { platform: "neutral", conditions: ["euston", "worker", "node"], mainFields: ["main", "module"] };
/** A WIT interface, such as `wasi:cli/environment@0.2.12`. */
export const INTERFACE = /^[a-z][\w-]*:[\w-]+\/[\w-]+@\d/;
/** @type {Record<string, import("esbuild").Loader | undefined>} */
export const LOADERS = { "": "js", ".js": "js", ".cjs": "js", ".mjs": "js", ".jsx": "jsx", ".ts": "ts", ".cts": "ts", ".mts": "ts", ".tsx": "tsx" };

/** The bundler follows Yarn's .pnp.cjs above its working directory, although the build has installed into node_modules. Nothing if there is no such file. */
export function withoutPlugAndPlay() {
  const hasLoader = ancestors(".").some((path) => [".pnp.cjs", ".pnp.js"].some((name) => existsSync(join(path, name))));
  return hasLoader && packageSettings().followsProject ? { absWorkingDir: "/" } : undefined;
}

/** A bundler that only resolves imports. @param {typeof import("esbuild")} esbuild */
export async function startResolver(esbuild, conditions = RESOLUTION.conditions) {
  /** @type {import("esbuild").PluginBuild[]} */
  const builds = [];
  const plugins = [{ name: "resolver", setup: (/** @type {import("esbuild").PluginBuild} */ build) => void builds.push(build) }];
  const context = await esbuild.context({ ...RESOLUTION, conditions, bundle: true, logLevel: "silent", plugins, ...withoutPlugAndPlay() });
  return { context, build: builds[0] };
}

/** Whether the project's author wrote the file. @param {string} path */
export function isOwn(path) {
  return !/(^|\/)node_modules\/|^[\w-]+:|^</.test(path) && !resolve(path).startsWith(ADAPTER);
}

/** Matches a source file that may read files beside itself. */
export const OWN_LOCATION = /\b(__dirname|__filename|import\.meta)\b/;

/** Where a file of the project or of a package is in the image. @param {string} path @param {boolean} isOwn */
export function imagePath(path, isOwn) {
  return isOwn ? posix.join("/app", path) : posix.join("/packages", path.replace(/^.*?node_modules\//, "").replaceAll("node_modules/", ""));
}

/** @param {import("esbuild").Message} message */
export function describe({ text, location }) {
  return location ? `${location.file}:${location.line}: ${text}` : text;
}

/** Whether the node is a regular expression that needs Unicode's tables, which the engine lacks. @param {any} node */
export function hasUnicodeProperties({ regex }) {
  return Boolean(regex) && /[uv]/.test(regex.flags) && /\\p\{/i.test(regex.pattern);
}

/** @param {{ pattern: string, flags: string }} regex @param {typeof import("regexpu-core").default} rewritePattern */
export function expandProperties({ pattern, flags }, rewritePattern) {
  const expanded = rewritePattern(pattern, flags, { unicodePropertyEscapes: "transform", unicodeSetsFlag: "transform", onNewFlags: (changed) => (flags = changed) });
  return String(new RegExp(expanded, flags));
}
