// Finds out whether a source file needs the polyfills and data of `Intl`.

/** @param {any} node @param {any} parent @param {string} key @returns {boolean} */
export function usesIntl(node, parent, key) {
  if (node.type === "Identifier") return node.name === "Intl" && (key !== "key" || parent.shorthand === true);
  if (node.type !== "MemberExpression") return false;
  const name = node.computed ? node.property.value : node.property.name;
  if (name === "TZ") return key === "left" && parent.type === "AssignmentExpression";
  if (key === "left") return false;
  // Choosing from a list of locales needs their index.
  if (name === "localeCompare") return key === "callee" && parent.arguments[1]?.type === "ArrayExpression";
  return name === "Intl" || name === "toLocaleString" || name === "toLocaleDateString" || name === "toLocaleTimeString";
}
