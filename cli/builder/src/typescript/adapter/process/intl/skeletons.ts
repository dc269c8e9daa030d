// Converts between the options of `DateTimeFormat`, skeletons and patterns (UTS #35, part 4, "Date Field Symbol Table").

/** The symbol of each field, such as `LLLL`, under the first of the field's letters. */
export type Skeleton = Record<string, string>;

/** In the order of a skeleton. */
export const FIELDS = ["G", "yY", "ML", "Ece", "d", "abB", "HhKk", "m", "s", "S", "zOv"];
export const HOURS: Record<string, string> = { h11: "K", h12: "h", h23: "H", h24: "k" };

const digits = (letter: string): Skeleton => ({ numeric: letter, "2-digit": letter.repeat(2) });
const names = (letter: string, short = letter): Skeleton => ({ short, long: letter.repeat(4), narrow: letter.repeat(5) });

/** The symbol for each value of each option, in the order of `resolvedOptions`. */
const SYMBOLS = Object.entries<Skeleton>({
  weekday: names("E"),
  era: names("G", "GGG"),
  year: digits("y"),
  month: { ...digits("M"), ...names("M", "MMM") },
  day: digits("d"),
  dayPeriod: names("B"),
  hour: digits("H"),
  minute: digits("m"),
  second: digits("s"),
  fractionalSecondDigits: { 1: "S", 2: "SS", 3: "SSS" },
  timeZoneName: { short: "z", long: "zzzz", shortOffset: "O", longOffset: "OOOO", shortGeneric: "v", longGeneric: "vvvv" },
});

/** Leaves quoted text as it is. */
export function replaceSymbols(pattern: string, replace: (symbol: string, field: string) => string): string {
  return pattern.replace(/'[^']*'|([a-zA-Z])\1*/g, (token) => {
    const letters = FIELDS.find((one) => one.includes(token[0]));
    return letters ? replace(token, letters[0]) : token;
  });
}

/** An hour has a day period exactly if its clock has 12 hours. */
export function parseSkeleton(pattern: string): Skeleton {
  const skeleton: Skeleton = {};
  replaceSymbols(pattern, (symbol, field) => (skeleton[field] = symbol));
  if (skeleton.m && skeleton.S) skeleton.s ??= "s";
  if (/^[hK]/.test(skeleton.H ?? "")) skeleton.a ??= "a";
  else if (skeleton.H) delete skeleton.a;
  return skeleton;
}

/** @param options Valid ones. @param hour The letter of the hour cycle. */
export function skeletonOf(options: Record<string, unknown>, hour: string): Skeleton {
  const values: typeof options = { ...options, fractionalSecondDigits: Math.floor(Number(options.fractionalSecondDigits)) };
  return parseSkeleton(SYMBOLS.map(([name, symbols]) => symbols[String(values[name])] ?? "").join("").replaceAll("H", hour));
}

export function optionsOf(pattern: string): Record<string, unknown> {
  const present = Object.entries(parseSkeleton(pattern)).map(([field, symbol]) => {
    if ("EG".includes(field) && symbol.length < 4) return field === "E" ? "E" : "GGG";
    return "az".includes(field) ? symbol : field.repeat(symbol.length);
  });
  return Object.fromEntries(SYMBOLS.flatMap(([name, symbols]) => Object.keys(symbols).filter((value) => present.includes(symbols[value])).map((value) => [name, Number(value) || value])));
}
