// Applies .dockerignore to scripts and JSON files, such as the settings for development. The output of builds stays, because a Dockerfile generates it again.

import { posix } from "node:path";
import { BuildError } from "./report.mjs";

const TOKEN = /\*\*+\/?|\\.|\[(?:\\.|[^\]\\])+\]|./g;
const MODULE = /\.([cm]?[jt]s|[jt]sx|json)$/;
const KEPT = /(^|\/)((dist|build|out|public|static|assets|generated|\.[^/]+)\/|(package|[jt]sconfig[^/]*)\.json$)/;

/** @param {string} token @param {number} start @param {string} pattern */
function translate(token, start, pattern) {
  if (token.startsWith("**")) return start + token.length === pattern.length || (start === 0 && !token.endsWith("/")) ? ".*" : "(?:.*/)?";
  if (token === "*" || token === "?") return token === "*" ? "[^/]*" : "[^/]";
  return token.startsWith("[") ? token : token.slice(-1).replace(/\W/, "\\$&");
}

/** @param {string} text */
function parse(text) {
  return text.replace(/^\uFEFF/, "").split("\n").flatMap((line, index) => {
    const rule = line.trim();
    if (rule === "" || line.startsWith("#")) return [];
    const pattern = posix.normalize(rule.replace(/^!\s*/, "")).replace(/^\/|\/$/g, "");
    try {
      return { matcher: new RegExp(`^${pattern.replace(TOKEN, translate)}(?:/|$)`), excludes: !rule.startsWith("!") };
    } catch {
      throw new BuildError(`.dockerignore:${index + 1}: ${JSON.stringify(rule)} is not a valid pattern`);
    }
  });
}

/** The files to leave out. A rule that excludes the entry describes a build's output. @param {string} text @param {string[]} files @param {string} entry */
export function ignoredFiles(text, files, entry) {
  const rules = parse(text);
  const deciding = (/** @type {string} */ path) => rules.findLast(({ matcher }) => matcher.test(path));
  const ofEntry = deciding(entry);
  return new Set(files.filter((path) => {
    const rule = MODULE.test(path) && !KEPT.test(path) ? deciding(path) : undefined;
    return rule?.excludes && rule !== ofEntry;
  }));
}
