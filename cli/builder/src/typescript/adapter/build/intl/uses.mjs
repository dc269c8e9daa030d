// Finds out whether a source file needs the component for Unicode, or also the polyfills and data of `Intl`.

/** @typedef {"unicode" | "intl"} Need */

/** @param {any} node @param {any} parent @param {string} key @returns {Need | undefined} */
export function needOf(node, parent, key) {
  if (node.type === "Identifier") return node.name === "Intl" && (key !== "key" || parent.shorthand) ? "intl" : undefined;
  if (node.type !== "MemberExpression") return undefined;
  const [name, args] = [node.computed ? node.property.value : node.property.name, key === "callee" ? parent.arguments : undefined];
  if (name === "TZ") return key === "left" && parent.type === "AssignmentExpression" ? "intl" : undefined;
  if (key === "left") return undefined;
  if (name === "Intl" || name === "toLocaleString" || name === "toLocaleDateString" || name === "toLocaleTimeString") return "intl";
  // Choosing from a list of locales needs their index.
  if (name === "localeCompare") return args?.[1]?.type === "ArrayExpression" ? "intl" : "unicode";
  if (name === "toLocaleLowerCase" || name === "toLocaleUpperCase") return "unicode";
  if (name !== "normalize") return undefined;
  const isOfPath = /path|posix|win32/i.test(node.object.name ?? node.object.property?.name ?? "") && args?.length !== 0 && !String(args?.[0].value).startsWith("NF");
  return isOfPath || args?.length > 1 ? undefined : "unicode";
}
