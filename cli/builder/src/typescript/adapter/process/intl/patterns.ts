// Chooses the pattern for a date format (UTS #35, part 4, "Matching Skeletons"). Where that leaves a choice, the result is that of Node.js.

import { FIELDS, parseSkeleton, replaceSymbols, type Skeleton, skeletonOf } from "./skeletons.ts";

export type Calendar = Record<"dateFormat" | "timeFormat" | "dateTimeFormatAtTime" | "availableFormats" | "appendItems", Record<string, string>>;
/** `isDeclared` is false if the skeleton is derived from the pattern. */
type Candidate = { skeleton: Skeleton; pattern: string; isDeclared: boolean };

const ORDER = FIELDS.map((letters) => letters[0]);
const DATE = ORDER.slice(0, ORDER.indexOf("a"));
const [SURPLUS, MISSING, NUMBER_TO_TEXT, OTHER_LETTER] = [65_536, 4096, 512, 16];
/** How far each letter is from the usual one of its field. */
const LETTER_STEPS: Record<string, number | undefined> = { Y: 1, L: 1, e: 1, c: 2, b: 1, B: 3, K: 1, H: 10, k: 11, O: 1, v: 2 };

const isNumeric = (symbol: string): boolean => /^([yYdHhKkmsS]+|[MLce]{1,2})$/.test(symbol);
const join = (template: string, ...parts: string[]): string => template.replace(/\{([01])\}/g, (_, index: number) => parts[index]);

/** Places a symbol on a line, on which similar symbols of a field are close. */
function position(symbol: string): number {
  const offset = OTHER_LETTER * (LETTER_STEPS[symbol[0]] ?? 0);
  // The lengths 5 and 6 mean the narrowest names.
  return isNumeric(symbol) ? NUMBER_TO_TEXT + offset + symbol.length : -offset - (symbol.length > 4 ? symbol.length - 4 : Math.max(symbol.length, 3));
}

function distance(wanted: string | undefined, offered: string | undefined): number {
  if (wanted && offered) return Math.abs(position(wanted) - position(offered));
  return wanted ? MISSING : offered ? SURPLUS : 0;
}

/** Single fields, the patterns of the styles, and the available formats. Of two that fit equally, the earlier one is chosen. */
function candidatesOf({ dateFormat, timeFormat, availableFormats }: Calendar): Candidate[] {
  const [candidates, shapes] = [new Map<string, Candidate>(), new Set<string>()];
  const symbols = (skeleton: Skeleton): string[] => ORDER.flatMap((field) => skeleton[field] ?? []);
  for (const pattern of [..."GyMEdaHmsSv", ...Object.values(dateFormat), ...Object.values(timeFormat)]) {
    const skeleton = parseSkeleton(pattern);
    const shape = symbols(skeleton).map((symbol) => (isNumeric(symbol) ? symbol[0] : symbol)).join("");
    if (!shapes.has(shape)) candidates.set(symbols(skeleton).join(""), { skeleton, pattern, isDeclared: false });
    shapes.add(shape);
  }
  for (const [text, pattern] of Object.entries(availableFormats)) {
    const skeleton = parseSkeleton(text);
    candidates.set(symbols(skeleton).join(""), { skeleton, pattern, isDeclared: true });
  }
  return [...candidates].sort(([a], [b]) => a.charCodeAt(0) - b.charCodeAt(0)).map(([, candidate]) => candidate);
}

/** Gives the pattern's fields the wanted widths, except where the locale has chosen another width on purpose. */
function adjust({ skeleton, pattern, isDeclared }: Candidate, wanted: Skeleton): string {
  return replaceSymbols(pattern, (symbol, field) => {
    const [asked, declared] = [wanted[field], isDeclared && skeleton[field]];
    if (!asked || field === "m" || field === "s") return symbol;
    const length = field === "E" ? Math.max(asked.length, 3) : asked.length;
    const isKept = declared && (declared.length === length || isNumeric(declared) !== isNumeric(symbol));
    return ("yME".includes(field) ? symbol : asked)[0].repeat(isKept ? symbol.length : length);
  });
}

export class Patterns {
  readonly #calendar: Calendar;
  readonly #candidates: Candidate[];

  constructor(calendar: Calendar) {
    this.#calendar = calendar;
    this.#candidates = candidatesOf(calendar);
  }

  /** The nearest pattern for some of the wanted fields, and those that it lacks. In a tie, the later fields are left to be appended. */
  #nearest(wanted: Skeleton, fields: string[]): [pattern: string, missing: string[]] {
    const symbols = ORDER.map((field) => (fields.includes(field) ? wanted[field] : undefined));
    const score = ({ skeleton }: Candidate): number => ORDER.reduce((sum, field, index) => sum + distance(symbols[index], skeleton[field]) + (skeleton[field] ? 2 ** (index - ORDER.length) : 0), 0);
    const scores = this.#candidates.map(score);
    const best = this.#candidates[scores.indexOf(Math.min(...scores))];
    return [adjust(best, wanted), fields.filter((field) => !best.skeleton[field])];
  }

  /** Each round adds a field, because each field is a candidate by itself. */
  #complete(wanted: Skeleton, fields: string[], decimal: string): string {
    if (fields.length === 0) return "";
    let [pattern, missing] = this.#nearest(wanted, fields);
    while (missing.length > 0) {
      if (missing.includes("S") && wanted.s && !missing.includes("s")) {
        pattern = replaceSymbols(pattern, (symbol, field) => (field === "s" ? symbol + decimal + wanted.S : symbol));
        missing = missing.filter((field) => field !== "S");
      } else {
        const [part, rest] = this.#nearest(wanted, missing);
        pattern = join(this.#calendar.appendItems[missing.findLast((field) => !rest.includes(field)) ?? ""] ?? "{0} {1}", pattern, part);
        missing = rest;
      }
    }
    return pattern;
  }

  #match(wanted: Skeleton, decimal: string): string {
    const fields = ORDER.filter((field) => wanted[field]);
    const [whole, missing] = this.#nearest(wanted, fields);
    if (missing.length === 0) return whole;
    const [date, time] = [true, false].map((isDate) => this.#complete(wanted, fields.filter((field) => DATE.includes(field) === isDate), decimal));
    const style = wanted.M?.length === 4 ? (wanted.E ? "full" : "long") : wanted.M?.length === 3 ? "medium" : "short";
    return date && time ? join(this.#calendar.dateTimeFormatAtTime[style], time, date) : date || time;
  }

  /** @param options Valid ones. @param hour The letter of the hour cycle. @param decimal Precedes the fraction of a second. */
  choose(options: Record<string, unknown>, hour: string, decimal: string): string {
    const { dateFormat, timeFormat, dateTimeFormatAtTime } = this.#calendar;
    const [date, time] = [dateFormat[String(options.dateStyle)], timeFormat[String(options.timeStyle)]];
    if (!time) return date ?? this.#match(skeletonOf(options, hour), decimal);
    const pattern = date ? join(dateTimeFormatAtTime[String(options.dateStyle)], time, date) : time;
    if (parseSkeleton(time).H[0] === hour) return pattern;
    return this.#match(parseSkeleton(replaceSymbols(pattern, (symbol, field) => (field === "a" ? "" : field === "H" ? hour.repeat(symbol.length) : symbol))), decimal);
  }
}
