// Converts text to bytes in the encodings of Node.js. The engine's codecs are much faster than interpreted ones.

type Encoding = "utf8" | "utf16le" | "latin1" | "ascii" | "hex" | "base64" | "base64url";

const NAMES = new Map<unknown, Encoding>([
  ...(["utf8", "utf16le", "latin1", "ascii", "hex", "base64", "base64url"] as const).map((name) => [name, name] as const),
  ...Object.entries({ "utf-8": "utf8", "utf-16le": "utf16le", ucs2: "utf16le", "ucs-2": "utf16le", binary: "latin1" } as const),
]);
const encoder = new TextEncoder();
const codecs = Uint8Array as unknown as { fromHex(text: string): Uint8Array; fromBase64(text: string, options?: object): Uint8Array };

export function findEncoding(name: unknown): Encoding | undefined {
  return NAMES.get(name) ?? NAMES.get(String(name).toLowerCase());
}

export function encodingOf(name: unknown): Encoding {
  const encoding = name ? findEncoding(name) : "utf8";
  if (!encoding) throw Object.assign(new TypeError(`Unknown encoding: ${name}`), { code: "ERR_UNKNOWN_ENCODING" });
  return encoding;
}

/** Node.js ends hexadecimal text at the first invalid pair. In Base64, it accepts both alphabets and skips other characters. */
function fromMalformed(text: string, encoding: Encoding): Uint8Array {
  if (encoding === "hex") return codecs.fromHex(text.slice(0, text.search(/[^\da-f]|$/i) & ~1));
  const digits = text.split("=", 1)[0].replaceAll("-", "+").replaceAll("_", "/").replace(/[^\w+/]/g, "");
  return codecs.fromBase64(digits.length % 4 === 1 ? digits.slice(0, -1) : digits);
}

export function encode(text: string, encoding: Encoding): Uint8Array {
  if (encoding === "utf8") return encoder.encode(text);
  if (encoding === "hex" || encoding === "base64" || encoding === "base64url") {
    try {
      return encoding === "hex" ? codecs.fromHex(text) : codecs.fromBase64(text, { alphabet: encoding });
    } catch {
      return fromMalformed(text, encoding);
    }
  }
  const units = encoding === "utf16le" ? new Uint16Array(text.length) : new Uint8Array(text.length);
  for (let i = 0; i < text.length; i++) units[i] = text.charCodeAt(i);
  return new Uint8Array(units.buffer);
}
