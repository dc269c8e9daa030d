// `node:zlib`, on the compiled component.

import { binary, integer, isBinary, wrongType } from "./crypto/arguments.ts";
import { codes, constants } from "./zlib/constants.ts";
import { Converter, crc32, tooLarge } from "./zlib/converter.ts";
import { type Format, FORMATS, type Options, settingsOf } from "./zlib/formats.ts";
import { streamClass, type ZlibStream } from "./zlib/streams.ts";

type Kind = ReturnType<typeof streamClass>;
type Callback = (error: Error | null, result?: unknown) => void;

function inputOf(data: unknown): Uint8Array {
  if (typeof data === "string") return Buffer.from(data);
  return isBinary(data) ? binary("buffer", data) : wrongType("buffer", "of type string or an instance of Buffer, TypedArray, DataView, or ArrayBuffer", data);
}

function convertNow(Stream: Kind, format: Format, data: unknown, options?: Options): unknown {
  const [settings, input] = [settingsOf(format, options ?? {}), inputOf(data)];
  if (options?.info) {
    const engine = new Stream(options);
    return { buffer: engine._processChunk(input, settings.finishFlush), engine };
  }
  const converter = new Converter(settings);
  try {
    return converter.convert(input, settings.finishFlush);
  } finally {
    converter.close();
  }
}

function convertLater(Stream: Kind, data: unknown, options: Options | undefined, done: Callback): void {
  if (typeof done !== "function") wrongType("callback", "of type function", done);
  const input = data == null ? undefined : inputOf(data);
  const engine: ZlibStream = new Stream(options);
  const lengthMax = engine._handle!.settings.maxOutputLength;
  const parts: Buffer[] = [];
  let length = 0;
  engine.on("data", (part: Buffer) => ((length += part.length) > lengthMax ? engine.destroy(tooLarge(lengthMax)) : parts.push(part)));
  engine.on("error", done);
  engine.on("end", () => {
    const buffer = parts.length === 1 ? parts[0] : Buffer.concat(parts);
    engine.close();
    done(null, options?.info ? { buffer, engine } : buffer);
  });
  engine.end(input);
}

const zlib: Record<string, unknown> = {
  crc32(data: unknown, value: unknown = 0): number {
    if (typeof data !== "string" && !ArrayBuffer.isView(data)) wrongType("data", "of type string or an instance of Buffer, TypedArray, or DataView", data);
    return crc32(inputOf(data), integer("value", value, 0, 2 ** 32 - 1) + 0);
  },
};

for (const [name, format] of Object.entries(FORMATS)) {
  const [Stream, call] = [streamClass(name, format), name[0].toLowerCase() + name.slice(1)];
  zlib[name] = Stream;
  // Packages call this with `new` too.
  zlib[`create${name}`] = function (options?: Options): ZlibStream {
    return new Stream(options);
  };
  zlib[`${call}Sync`] = (data: unknown, options?: Options) => convertNow(Stream, format, data, options);
  zlib[call] = (data: unknown, options: Options | Callback, done: Callback) => (typeof options === "function" ? convertLater(Stream, data, undefined, options) : convertLater(Stream, data, options, done));
}

Object.defineProperties(zlib, { constants: { value: constants, enumerable: true }, codes: { value: codes, enumerable: true } });
// Only an enumerable property is a named export.
for (const [name, value] of Object.entries(constants)) if (!name.startsWith("BROTLI")) Object.defineProperty(zlib, name, { value, enumerable: true });

export default zlib;
