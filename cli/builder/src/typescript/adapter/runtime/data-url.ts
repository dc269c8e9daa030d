// The content of a `data:` URL, as in https://fetch.spec.whatwg.org/#data-urls.

const TYPE = /^([\w!#$%&'*+.^`|~-]+\/[\w!#$%&'*+.^`|~-]+) *(?=;|$)/;
const PARAMETER = /; *([^;=]*)(?:=(?:"((?:\\.?|[^"\\])*)"?[^;]*|([^;]*)))?/g;
const TOKEN = /^[\w!#$%&'*+.^`|~-]+$/;

/** The usual form of a media type. */
function normalize(type: string): string {
  const [start, essence] = TYPE.exec(type) ?? [];
  if (!start) return "text/plain;charset=US-ASCII";
  const parameters = new Map<string, string>();
  for (const [, name, quoted, plain] of type.slice(start.length).matchAll(PARAMETER)) {
    const value = quoted?.replace(/\\(.)/g, "$1") ?? (plain?.trimEnd() || undefined);
    if (value !== undefined && TOKEN.test(name) && !parameters.has(name.toLowerCase())) parameters.set(name.toLowerCase(), value);
  }
  return [...parameters].reduce((text, [name, value]) => `${text};${name}=${TOKEN.test(value) ? value : `"${value.replace(/["\\]/g, "\\$&")}"`}`, essence.toLowerCase());
}

/** Nothing if the URL is not valid. */
export function readDataUrl({ href }: URL): { type: string; bytes: Uint8Array } | undefined {
  const [text, comma] = [href.split("#", 1)[0], href.indexOf(",")];
  if (comma < 0 || comma > text.length) return undefined;
  const head = text.slice("data:".length, comma).trim();
  const type = head.replace(/; *base64$/i, "");
  const content = text.slice(comma + 1).replace(/%([\da-f]{2})/gi, (_, digits: string) => String.fromCharCode(parseInt(digits, 16)));
  try {
    return { type: normalize(type.startsWith(";") ? `text/plain${type}` : type), bytes: Buffer.from(type === head ? content : atob(content), "latin1") };
  } catch {
    return undefined;
  }
}
