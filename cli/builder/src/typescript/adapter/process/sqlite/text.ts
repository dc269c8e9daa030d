// What the drivers need to know about SQL text: where its statements end, and which parameters they have.

export interface Parsed {
  text: string;
  /** The first word, in upper case. */
  keyword: string;
  /** The name of each parameter with its prefix, or an empty string, in the order of SQLite's indexes. */
  parameters: string[];
}

/** SQLite's limit. */
const PARAMETERS_MAX = 32_766;
const TOKEN = /(\s+|--[^\n]*|\/\*[^]*?(?:\*\/|$))|'[^']*'?|"[^"]*"?|`[^`]*`?|\[[^\]]*\]?|(\?\d*|[:@$][\w$\x80-\uffff]+)|[\w$\x80-\uffff]+|[^]/g;
const TRIGGER = /^(EXPLAIN )?CREATE (TEMP(ORARY)? )?TRIGGER\b/i;

function addParameter(parameters: string[], token: string): void {
  if (token === "?") return void parameters.push("");
  if (token[0] !== "?") return void (parameters.includes(token) || parameters.push(token));
  const number = Math.min(Number(token.slice(1)), PARAMETERS_MAX);
  while (parameters.length < number) parameters.push("");
  if (number > 0) parameters[number - 1] ||= token;
}

/** Leaves out empty statements. */
export function parseStatements(sql: string): Parsed[] {
  const statements: Parsed[] = [];
  let [start, end, words, parameters] = [0, 0, [] as string[], [] as string[]];
  const finish = (): void => {
    if (words.length > 0) statements.push({ text: sql.slice(start, end), keyword: words[0].toUpperCase(), parameters });
    [words, parameters] = [[], []];
  };
  for (const { 0: token, 1: space, 2: parameter, index } of sql.matchAll(TOKEN)) {
    if (space) continue;
    if (token === ";" && (!TRIGGER.test(words.slice(0, 4).join(" ")) || words.slice(-2).join("").toUpperCase() === ";END")) {
      finish();
      continue;
    }
    if (words.push(token) === 1) start = index;
    if (parameter) addParameter(parameters, parameter);
    end = index + token.length;
  }
  finish();
  return statements;
}
