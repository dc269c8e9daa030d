// URLSearchParams, after https://url.spec.whatwg.org/#interface-urlsearchparams. The engine never frees its own.

type Pair = [string, string];

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

function text(value: unknown): string {
  return `${value}`.toWellFormed();
}

function decode(part: string): string {
  if (!/[+%]/.test(part)) return part;
  return part.replaceAll("+", " ").replace(/(?:%[\da-f]{2})+/gi, (run) => decoder.decode(Uint8Array.from(run.slice(1).split("%"), (hex) => parseInt(hex, 16))));
}

function encode(part: string): string {
  return encodeURIComponent(part).replace(/%20|[!'()~]/g, (found) => (found === "%20" ? "+" : `%${found.charCodeAt(0).toString(16).toUpperCase()}`));
}

function parse(query: string): Pair[] {
  return query.slice(Number(query[0] === "?")).split("&").filter(Boolean).map((field) => {
    const end = field.indexOf("=");
    return end < 0 ? [decode(field), ""] : [decode(field.slice(0, end)), decode(field.slice(end + 1))];
  });
}

function toPair(given: Iterable<unknown>): Pair {
  const pair = typeof given === "string" ? [] : [...given];
  if (pair.length !== 2) throw new TypeError("each query pair must be a name and a value");
  return [text(pair[0]), text(pair[1])];
}

function matcher(name: unknown, value?: unknown): (pair: Pair) => boolean {
  const [wanted, only] = [text(name), value === undefined ? value : text(value)];
  return (pair) => pair[0] === wanted && (only === undefined || pair[1] === only);
}

/** Creates a URL's `searchParams`. */
export let searchParamsOf: (url: URL) => URLSearchParams;

export class URLSearchParams {
  #list: Pair[];
  #url: URL | undefined;
  /** The URL's query that the list stands for. */
  #query = "";

  static {
    searchParamsOf = (url) => {
      const params = new URLSearchParams();
      Object.defineProperty((params.#url = url), "searchParams", { configurable: true, value: params });
      return params;
    };
  }

  constructor(init?: unknown) {
    if (Object(init) !== init) this.#list = parse(text(init ?? ""));
    else this.#list = Array.from(Symbol.iterator in (init as object) ? (init as Iterable<Pair>) : Object.entries(init as object), toPair);
  }

  get #pairs(): Pair[] {
    if (this.#url && this.#url.search !== this.#query) this.#list = parse((this.#query = this.#url.search));
    return this.#list;
  }

  #update(list: Pair[]): void {
    this.#list = list;
    if (!this.#url) return;
    this.#url.search = URLSearchParams.prototype.toString.call(this);
    this.#query = this.#url.search;
  }

  get size(): number {
    return this.#pairs.length;
  }

  append(name: unknown, value: unknown): void {
    this.#pairs.push([text(name), text(value)]);
    this.#update(this.#list);
  }

  delete(name: unknown, value?: unknown): void {
    const matches = matcher(name, value);
    this.#update(this.#pairs.filter((pair) => !matches(pair)));
  }

  get(name: unknown): string | null {
    return this.#pairs.find(matcher(name))?.[1] ?? null;
  }

  getAll(name: unknown): string[] {
    return this.#pairs.filter(matcher(name)).map((pair) => pair[1]);
  }

  has(name: unknown, value?: unknown): boolean {
    return this.#pairs.some(matcher(name, value));
  }

  set(name: unknown, value: unknown): void {
    const first = this.#pairs.find(matcher(name));
    if (!first) return this.#update([...this.#list, [text(name), text(value)]]);
    first[1] = text(value);
    this.#update(this.#list.filter((pair) => pair === first || pair[0] !== first[0]));
  }

  sort(): void {
    this.#update(this.#pairs.sort(([a], [b]) => Number(a > b) - Number(a < b)));
  }

  forEach(visit: (value: string, name: string, params: this) => void, receiver?: unknown): void {
    for (const [name, value] of this.#each()) visit.call(receiver, value, name, this);
  }

  entries(): Generator<Pair> {
    return this.#each();
  }

  /** A subclass may build its iterator on the other methods. */
  *#each(): Generator<Pair> {
    for (let index = 0; index < this.#pairs.length; index++) yield [...this.#list[index]];
  }

  *keys(): Generator<string> {
    for (const pair of this.#each()) yield pair[0];
  }

  *values(): Generator<string> {
    for (const pair of this.#each()) yield pair[1];
  }

  [Symbol.iterator](): Generator<Pair> {
    return this.#each();
  }

  toString(): string {
    return this.#pairs.map(([name, value]) => `${encode(name)}=${encode(value)}`).join("&");
  }

  get [Symbol.toStringTag](): string {
    return "URLSearchParams";
  }
}
