// Environment variables as the text of a .env file, and as the list of a container.

import type { Variable } from "../api/types";

const NAME = /^(?:export[ \t]+)?([A-Za-z_][\w.-]*)[ \t]*=/;
const QUOTED = /^[ \t]*(?:"((?:[^"\\]|\\[^])*)"|'([^']*)')[ \t]*(?:#[^\n]*)?(?=\n|$)/;
const ESCAPES: Record<string, string> = { n: "\n", r: "\r", t: "\t", '"': '"', "\\": "\\", $: "$" };

/** Reads `NAME=value` lines with comments, quotes and `export`. Nothing is expanded. Throws on any other line. */
export function parseEnv(input: string): Map<string, string> {
  const text = input.replaceAll("\r\n", "\n");
  const variables = new Map<string, string>();
  for (let rest = text.trimStart(); rest; rest = rest.trimStart()) {
    const fail = (expected: string): never => {
      throw new Error(`Line ${text.slice(0, text.length - rest.length).split("\n").length}: expected ${expected}.`);
    };
    const [line = ""] = rest.split("\n", 1);
    if (line.startsWith("#")) {
      rest = rest.slice(line.length);
      continue;
    }
    const [start, name = ""] = NAME.exec(line) ?? fail("NAME=value");
    const plain = line.slice(start.length);
    if (/^[ \t]*["']/.test(plain)) {
      const [all, double, single] = QUOTED.exec(rest.slice(start.length)) ?? fail("a closing quote at the end of the value");
      variables.set(name, single ?? (double ?? "").replace(/\\([^])/g, (escape, letter: string) => ESCAPES[letter] ?? escape));
      rest = rest.slice(start.length + all.length);
    } else {
      variables.set(name, plain.replace(/\s#[^]*/, "").trim());
      rest = rest.slice(line.length);
    }
  }
  return variables;
}

export function formatEnv(variables: Map<string, string>): string {
  const quoted = (value: string): string => `"${value.replace(/["\\]/g, "\\$&").replaceAll("\n", "\\n").replaceAll("\r", "\\r")}"`;
  return [...variables].map(([name, value]) => `${name}=${/^[\w.,:/@%+=-]*$/.test(value) ? value : quoted(value)}\n`).join("");
}

/** Kubernetes reads `$$` as `$`. */
export function valueOf({ value = "" }: Variable): string {
  return value.replaceAll("$$", "$");
}

/** The variables that .env text can hold: not references, and not those with other names. */
export function editable(list: Variable[]): Map<string, string> {
  const plain = list.filter(({ name, valueFrom }) => !valueFrom && NAME.exec(`${name}=`)?.[1] === name);
  return new Map(plain.map((variable) => [variable.name, valueOf(variable)]));
}

/** The list after an edit. Unchanged entries keep their place and their `$(NAME)` references; other values are literal. */
export function edited(list: Variable[], wanted: Map<string, string>): Variable[] {
  const before = editable(list);
  const entry = (name: string, value: string): Variable => ({ name, value: value.split("$").join("$$") });
  const kept = list.flatMap((variable) => {
    const value = wanted.get(variable.name);
    if (value === before.get(variable.name)) return [variable];
    if (variable.valueFrom) throw new Error(`${variable.name} refers to another object. Change it there.`);
    return value === undefined ? [] : [entry(variable.name, value)];
  });
  return [...kept, ...[...wanted].filter(([name]) => !before.has(name)).map(([name, value]) => entry(name, value))];
}
