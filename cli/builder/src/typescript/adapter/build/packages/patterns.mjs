// The patterns that name a workspace's packages.

import { BuildError } from "../report.mjs";

const ITEM = /\s*(?:"([^"]*)"|'([^']*)'|([^\s"',#[\]]+(?: +[^\s"',#[\]]+)*))/y;

/** The list `packages` of pnpm-workspace.yaml, in YAML's block or flow style. @param {string} text */
export function pnpmPatterns(text) {
  const lines = text.replace(/^\uFEFF/, "").split(/\r?\n/).map((line) => line.replace(/(^|\s)#.*/s, "").trimEnd()).filter(Boolean);
  const start = lines.findIndex((line) => /^(["']?)packages\1 *:/.test(line));
  if (start < 0) return [];
  const end = lines.findIndex((line, index) => index > start && !/^(\s|- |])/.test(line));
  const value = [lines[start].replace(/^[^:]*:/, ""), ...lines.slice(start + 1, end < 0 ? undefined : end)].join("\n").trim();
  const isFlow = value.startsWith("[") && value.endsWith("]");
  const separator = isFlow ? /^\[|\s*,/y : /(^|\s*\n\s*)- /y;
  const patterns = [];
  for (let offset = 0; !/^(\s*,?\s*]|\[\s*])?$/.test(value.slice(offset)); offset = ITEM.lastIndex) {
    separator.lastIndex = offset;
    const item = separator.test(value) ? ((ITEM.lastIndex = separator.lastIndex), ITEM.exec(value)) : null;
    if (!item) throw new BuildError("pnpm-workspace.yaml: `packages` must be a list of strings");
    patterns.push(item[1] ?? item[2] ?? item[3]);
  }
  return patterns;
}

/** Matches a path that ends with a slash. @param {string} pattern */
function matcher(pattern) {
  /** @param {string} text @returns {string} */
  const translate = (text) => text.replace(/\{([^{}]*)\}|\*+|[^\w]/g, (token, choices) => (choices !== undefined ? `(?:${choices.split(",").map(translate).join("|")})` : token[0] === "*" ? "[^/]*" : token === "?" ? "[^/]" : `\\${token}`));
  const parts = pattern.split("/").filter((part) => part !== "" && part !== ".");
  return new RegExp(`^${parts.map((part) => (part === "**" ? "(?:[^./][^/]*/)*" : `${part.startsWith(".") ? "" : "(?!\\.)"}${translate(part)}/`)).join("")}$`);
}

/** Whether the patterns name a directory. One that begins with `!` excludes. @param {string[]} patterns @param {string} path Relative to the workspace's top. */
export function isNamed(patterns, path) {
  const matches = (/** @type {boolean} */ excludes) => patterns.some((pattern) => pattern.startsWith("!") === excludes && matcher(pattern.slice(Number(excludes))).test(`${path}/`));
  return matches(false) && !matches(true);
}
