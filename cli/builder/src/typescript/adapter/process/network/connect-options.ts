// The arguments of `net.connect` and `listen`.

import { invalidArgType, invalidArgValue, missingArgs } from "#std/errors/core.js";
import { validateBoolean, validateFunction, validateInteger, validateNumber, validateString } from "#std/internal/validation.js";
import type { BlockList } from "node:net";
import { coded } from "../../node/http/errors.ts";
import { inspect } from "../../runtime/inspect.ts";
import type dns from "../node/dns.ts";
import { isIP } from "./addresses.ts";

export interface Options {
  host?: string;
  port?: number | string;
  family?: number;
  localAddress?: string;
  localPort?: number;
  lookup?: typeof dns.lookup;
  timeout?: number;
  allowHalfOpen?: boolean;
  keepAlive?: boolean;
  keepAliveInitialDelay?: number;
  blockList?: BlockList;
  signal?: AbortSignal;
  [other: string]: unknown;
}

const UNSUPPORTED_OPTIONS = ["path", "fd", "onread"];
/** ADDRCONFIG, ALL and V4MAPPED of `node:dns`. */
const LOOKUP_HINTS = 32 | 16 | 8;

/** Options, or a port and a host, or both; then a listener. */
export function connectArguments(args: unknown[]): [Options, (() => void) | undefined] {
  const [first, second] = args;
  const isPath = typeof first === "string" && !(Number(first) >= 0);
  const address = (first && typeof first === "object") || typeof first === "function" ? {} : isPath ? { path: first } : { port: first, ...(typeof second === "string" && { host: second }) };
  return [Object.assign(address, ...args.filter((one) => typeof one === "object")) as Options, args.find((one) => typeof one === "function") as () => void];
}

export function checkPort(port: unknown, name = "Port"): number {
  const number = typeof port === "number" || (typeof port === "string" && port.trim()) ? Number(port) : NaN;
  if (Number.isInteger(number) && number >= 0 && number <= 65_535) return number;
  throw coded(RangeError, "ERR_SOCKET_BAD_PORT", `${name} should be >= 0 and < 65536. Received type ${typeof port} (${inspect(port)}).`);
}

/** Returns the port. */
export function checkConnect(options: Options): number {
  const { port, host, lookup, hints, localAddress, localPort, autoSelectFamily, autoSelectFamilyAttemptTimeout: attemptTimeout } = options;
  const unsupported = UNSUPPORTED_OPTIONS.find((name) => options[name]);
  if (unsupported) throw coded(Error, "ENOTSUP", `the socket option ${unsupported} is not supported`);
  if (port === undefined) throw missingArgs(["options", "port", "path"]);
  if (typeof port !== "number" && typeof port !== "string") throw invalidArgType("options.port", ["number", "string"], port);
  if (host) validateString(host, "options.host");
  if (lookup !== undefined && lookup !== null) validateFunction(lookup, "options.lookup");
  if (autoSelectFamily !== undefined && autoSelectFamily !== null) validateBoolean(autoSelectFamily, "options.autoSelectFamily");
  if (attemptTimeout !== undefined && attemptTimeout !== null) validateInteger(attemptTimeout, "options.autoSelectFamilyAttemptTimeout", 1);
  if (Number(hints) & ~LOOKUP_HINTS) throw invalidArgValue("hints", hints);
  if (localAddress && !isIP(localAddress)) throw coded(TypeError, "ERR_INVALID_IP_ADDRESS", `Invalid IP address: ${localAddress}`);
  if (localPort) validateNumber(localPort, "options.localPort");
  return checkPort(port);
}
