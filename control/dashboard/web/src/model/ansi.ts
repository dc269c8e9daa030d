// Text colours and styles in a line of terminal output (ECMA-48). Other escape sequences are removed.

export interface Span {
  text: string;
  style: { color?: string; fontWeight?: string; fontStyle?: string; textDecoration?: string; opacity?: number };
}

// Control sequences, operating system commands such as hyperlinks, and short escapes. The group is the parameters of a style.
// oxlint-disable-next-line no-control-regex
const SEQUENCE = /\x1b(?:\[([\d;]*)m|\[[0-?]*[ -/]*[@-~]?|\][^\x07\x1b]*(?:\x07|\x1b\\)?|[ -/]*[0-~]?)/;
/** Legible on the log's dark background, also as bright colours. */
const COLOURS = ["#8b92a8", "#ff7b83", "#45d19e", "#f0b455", "#7aa7ff", "#d69cff", "#5fd4e0", "#ffffff"];
const STYLES: Record<number, Span["style"]> = {
  1: { fontWeight: "bold" },
  2: { opacity: 0.7 },
  3: { fontStyle: "italic" },
  4: { textDecoration: "underline" },
  22: { fontWeight: undefined, opacity: undefined },
  23: { fontStyle: undefined },
  24: { textDecoration: undefined },
  39: { color: undefined },
};

/** Removes the arguments of code 38 or 48 from `codes`: `2;R;G;B`, or `5;N` for one of 256 colours. */
function extendedColour(codes: number[]): string | undefined {
  if (codes.shift() === 2) return `rgb(${codes.splice(0, 3).join(" ")})`;
  const index = codes.shift() ?? 0;
  if (index < 16) return COLOURS[index % 8];
  const cube = (step: number): number => Math.floor((index - 16) / step) % 6;
  return `rgb(${[36, 6, 1].map((step) => (index >= 232 ? 8 + 10 * (index - 232) : cube(step) && 55 + 40 * cube(step))).join(" ")})`;
}

function applied(style: Span["style"], parameters: string): Span["style"] {
  const codes = parameters.split(";").map(Number);
  for (let code = codes.shift(); code !== undefined; code = codes.shift()) {
    if (code === 0) style = {};
    else if (code === 38) style = { ...style, color: extendedColour(codes) };
    else if (code === 48) extendedColour(codes);
    else if ((code >= 30 && code <= 37) || (code >= 90 && code <= 97)) style = { ...style, color: COLOURS[code % 10] };
    else style = { ...style, ...STYLES[code] };
  }
  return style;
}

export function spansOf(line: string): Span[] {
  let style: Span["style"] = {};
  return line.split(SEQUENCE).flatMap((part: string | undefined, index) => {
    if (index % 2 === 0) return part ? [{ text: part, style }] : [];
    if (part !== undefined) style = applied(style, part);
    return [];
  });
}
