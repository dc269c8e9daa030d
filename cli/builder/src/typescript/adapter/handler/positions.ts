// Maps positions in the bundle to source files.

import { type Settings, settings } from "../runtime/settings.ts";

interface Tables extends Settings {
  /** The files of the bundle. */
  sources: string[];
  /** A line for each line of the bundle, with `COLUMN,SOURCE,LINE` wherever the source line changes, separated by spaces. */
  lines: string;
}

const tables = settings as Tables;
let lines: string[] | undefined;

/** The adapter's code has no file. */
export function locate(script: string, line: number, column: number): { file?: string; line?: number } | undefined {
  if (script !== "app.js") return undefined;
  lines ??= tables.lines.split("\n");
  const segments = (lines[line - 1] ?? "").split(" ").map((segment) => segment.split(",").map(Number));
  const [, source, original] = segments.findLast(([start]) => start < column) ?? segments[0];
  return { file: tables.sources[source], line: original };
}
