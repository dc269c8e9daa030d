// The permission bits of new files.

import { unix } from "#mode/files.ts";
import { invalidArgValue } from "#std/errors/core.js";
import { validateInteger } from "#std/internal/validation.js";
import { needHost } from "../../runtime/snapshot.ts";

let mask = 0o22;

export function modeOf(given: unknown, name = "mode"): number {
  if (typeof given === "string" && !/^[0-7]+$/.test(given)) throw invalidArgValue(name, given, "must be a 32-bit unsigned integer or an octal string");
  const mode = typeof given === "string" ? parseInt(given, 8) : given;
  validateInteger(mode, name, 0, 2 ** 32 - 1);
  return (mode as number) & 0o7777;
}

export function umask(given?: unknown): number {
  needHost("process.umask");
  const previous = mask;
  if (given !== undefined) mask = modeOf(given, "mask") & 0o777;
  return previous;
}

/** Precedes each call that can create a file or directory. */
export function setCreationMode(mode: number): void {
  unix?.setCreationModes(mode & ~mask, mode & ~mask);
}
