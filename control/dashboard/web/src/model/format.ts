// Numbers and times as text.

const PREFIXES = ["K", "M", "G", "T", "P", "E"];
const DECIMAL: Record<string, number> = { n: 1e-9, u: 1e-6, m: 1e-3, k: 1e3, M: 1e6, G: 1e9, T: 1e12, P: 1e15, E: 1e18 };

/** The value of a Kubernetes quantity; 0 if it is invalid. */
export function quantity(text = "0"): number {
  const [, digits, prefix = "", binary] = /^(.*?)([numkKMGTPE]?)(i?)$/.exec(text) ?? [];
  return Number(digits) * (binary ? 1024 ** (PREFIXES.indexOf(prefix) + 1) : (DECIMAL[prefix] ?? 1)) || 0;
}

const INTEGER = new Intl.NumberFormat("en");

export function number(value: number): string {
  return value >= 100 ? INTEGER.format(Math.round(value)) : String(Number(value.toFixed(value >= 1 ? 1 : 2)));
}

export function bytes(value: number): string {
  const power = Math.max(0, Math.floor(Math.log2(value) / 10));
  return `${number(value / 1024 ** power)} ${power ? `${PREFIXES[power - 1]}iB` : "B"}`;
}

export function latency(seconds: number | undefined): string {
  if (seconds === undefined) return "–";
  return seconds >= 1 ? `${number(seconds)} s` : `${number(seconds * 1000)} ms`;
}

export function percent(part: number, whole: number): string {
  return whole ? `${number((100 * part) / whole)}%` : "–";
}

export function age(timestamp: string | undefined): string {
  if (!timestamp) return "–";
  const seconds = Math.max(0, (Date.now() - Date.parse(timestamp)) / 1000);
  const [size, unit] = seconds >= 172_800 ? [86_400, "d"] : seconds >= 7200 ? [3600, "h"] : seconds >= 120 ? [60, "m"] : [1, "s"];
  return `${Math.floor(seconds / size)}${unit}`;
}

/** The local time of day. */
export function clock(seconds: number): string {
  return new Date(seconds * 1000).toTimeString().slice(0, 8);
}

export function shortImage(image: string): string {
  return image.replace(/(sha256:[0-9a-f]{12})[0-9a-f]{52}$/, "$1");
}
