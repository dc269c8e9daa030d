// Reads the dates that V8 accepts and the standard does not define, such as `Jan 2024`. tests/fuzz.ts compares the results with Node.js.

const MONTHS = "jan feb mar apr may jun jul aug sep oct nov dec".split(" ");
/** Hours east of Greenwich. */
const ZONES = new Map(Object.entries({ z: 0, ut: 0, utc: 0, gmt: 0, edt: -4, est: -5, cdt: -5, cst: -6, mdt: -6, mst: -7, pdt: -7, pst: -8 }));
const ISO_DATE = /^(\d{4}|[+-]\d{6})(?!\d)(?:-(0[1-9]|1[0-2])(?!\d)(?:-(0[1-9]|[12]\d|3[01])(?!\d))?)?/;
const ISO_TIME = /^t(?!24.*\.0*[1-9])([01]\d|2[0-4]):([0-5]\d)(?::([0-5]\d)(?:\.(\d+))?)?(?:z|([+-])([01]\d|2[0-3]):?([0-5]\d))?$/;
/** A number, a word or another character. Everything from `A` upwards counts as a letter. */
const TOKEN = /\d+|(?:(?!\s)[A-\uffff])+|[^]/g;
const [DATE_PARTS, TIME_PARTS] = [3, 4];
const { UTC } = Date;

interface Fields {
  /** The numbers of the date, in the text's order. */
  date: number[];
  month?: number;
  time: number[];
  isAfternoon?: boolean;
  zone?: { sign: number; hours: number; minutes?: number };
}

const isNumber = (token = ""): boolean => token >= "0" && token < ":";
const isDay = (value: number): boolean => value >= 1 && value <= 31;
const millisecondsOf = (digits: string): number => Number(digits.padEnd(3, "0").slice(0, 3));

/** A comment in parentheses, which may nest, becomes one `(`. */
function tokensOf(text: string): string[] {
  let depth = 0;
  return (text.match(TOKEN) ?? []).filter((token) => (token === "(" ? depth++ === 0 : depth === 0 || (token === ")" && depth--, false)));
}

/** Sorts the tokens into the fields. Each method returns whether the text can still be a date. */
class Reader {
  readonly #tokens: string[];
  readonly #fields: Fields;
  #index = 0;
  /** Any words may precede the first number. */
  #hasNumber: boolean;

  constructor(text: string, fields: Fields) {
    this.#tokens = tokensOf(text);
    this.#fields = fields;
    this.#hasNumber = fields.date.length > 0;
  }

  get #next(): string {
    return this.#tokens[this.#index] ?? "";
  }

  #skip(token: string): boolean {
    return this.#next === token && ++this.#index > 0;
  }

  #takeNumber(): string {
    return isNumber(this.#next) ? this.#tokens[this.#index++] : "";
  }

  #number(value: number): boolean {
    const { date, time, zone } = this.#fields;
    const continuesTime = time.length > 0 && time.length < TIME_PARTS && value < (time.length === 3 ? 1000 : 60);
    this.#hasNumber = true;
    if (this.#skip(":")) {
      if (this.#skip(":")) return time.push(value, 0) === 2;
      this.#skip(".");
      return time.push(value) <= TIME_PARTS;
    }
    if (this.#skip(".") && continuesTime) {
      const fraction = this.#takeNumber();
      time.push(value, millisecondsOf(fraction), 0);
      return fraction !== "";
    }
    if (zone && zone.minutes === undefined && value < 60) return (zone.minutes = value), true;
    if (continuesTime) return time.push(value, 0, 0), /^[\sz+-]?$/.test(this.#next);
    this.#skip("-");
    return date.push(value) <= DATE_PARTS;
  }

  #word(word: string): boolean {
    const [fields, month, hours] = [this.#fields, MONTHS.indexOf(word.slice(0, 3)) + 1, ZONES.get(word)];
    if ((word === "am" || word === "pm") && fields.time.length > 0) fields.isAfternoon = word === "pm";
    else if (month > 0) fields.month = (this.#skip("-"), month);
    else if (hours !== undefined && this.#hasNumber) fields.zone = { sign: 1, hours, minutes: 0 };
    else return !this.#hasNumber && !isNumber(this.#next);
    return true;
  }

  #offset(sign: number): boolean {
    const digits = this.#takeNumber();
    const value = Number(digits);
    this.#hasNumber = true;
    if (this.#next === ":") return (this.#fields.zone = { sign, hours: value }), true;
    this.#fields.zone = digits.length <= 2 ? { sign, hours: value, minutes: 0 } : { sign, hours: Math.floor(value / 100), minutes: value % 100 };
    return digits.length >= 1 && digits.length <= 4;
  }

  #token(token: string): boolean {
    if (isNumber(token)) return this.#number(Number(token));
    if (token >= "A" && token.trim()) return this.#word(token);
    const [{ time, zone }, isSign] = [this.#fields, token === "+" || token === "-"];
    if (isSign && (time.length > 0 || (zone?.hours === 0 && zone.minutes === 0))) return this.#offset(token === "+" ? 1 : -1);
    return !this.#hasNumber || !(isSign || token === ")");
  }

  readAll(): boolean {
    while (this.#next) if (!this.#token(this.#tokens[this.#index++])) return false;
    return true;
  }
}

/** The year, month and day. */
function dateOf({ date: [first, second = 1, third = 1], month }: Fields): number[] {
  const startsWithYear = !isDay(first);
  const date = month ? (startsWithYear ? [first, month, second] : [second, month, first]) : startsWithYear ? [first, second, third] : [third, first, second];
  return date.with(0, date[0] + (date[0] < 0 || date[0] >= 100 ? 0 : date[0] < 50 ? 2000 : 1900));
}

function timeOf([year, month = 1, day = 1]: number[], { time: [given = 0, minute = 0, second = 0, millisecond = 0], isAfternoon, zone }: Fields): number {
  const hour = isAfternoon === undefined ? given : given <= 12 ? (given % 12) + (isAfternoon ? 12 : 0) : NaN;
  const isTime = hour < 24 ? minute < 60 && second < 60 && millisecond < 1000 : hour === 24 && minute + second + millisecond === 0;
  if (!isTime || month < 1 || month > 12 || !isDay(day)) return NaN;
  const offset = zone ? zone.sign * (60 * zone.hours + (zone.minutes ?? 0)) : 0;
  // Given as months since 100, the years below 100 do not get 1900 added.
  return UTC(100, 12 * (year - 100) + month - 1, day, hour, minute - offset, second, millisecond);
}

/** Milliseconds since 1970, or NaN. A time without a zone counts as UTC. */
export function parseDate(given: string): number {
  const text = given.split("\0", 1)[0].replace(/[A-Z]+/g, (letters) => letters.toLowerCase());
  const [start = "", ...parts] = ISO_DATE.exec(text) ?? [];
  const [rest, date] = [text.slice(start.length), parts.filter(Boolean).map(Number)];
  if (Object.is(date[0], -0)) return NaN;
  if (start && (rest === "" || /^t(?!(?!\s)[A-\uffff])/.test(rest))) {
    const [isValid, hour, minute, second = 0, fraction = "", sign, hours = 0, minutes = 0] = ISO_TIME.exec(rest || "t00:00") ?? [];
    const zone = { sign: sign === "-" ? -1 : 1, hours: Number(hours), minutes: Number(minutes) };
    return isValid ? timeOf(date, { date, time: [...[hour, minute, second].map(Number), millisecondsOf(fraction)], zone }) : NaN;
  }
  const fields: Fields = { date, time: [] };
  return new Reader(start && date.length < DATE_PARTS ? rest.replace(/^-/, "") : rest, fields).readAll() && date.length > 0 ? timeOf(dateOf(fields), fields) : NaN;
}
