// What to do about a file that `sqlite-files` does not name.

/** Each file needs its own label. @param labels Those in use. */
export function adviceFor(file: string, labels: string[]): string {
  if (labels.length === 0) return `add sqlite-files = { ${JSON.stringify(file)} = "default" } under [stores] in euston.toml`;
  let number = labels.length + 1;
  while (labels.includes(`db${number}`)) number += 1;
  return `add ${JSON.stringify(file)} = "db${number}" to sqlite-files under [stores] in euston.toml`;
}
