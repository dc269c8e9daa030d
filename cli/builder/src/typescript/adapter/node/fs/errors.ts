// Gives the host's errors Node.js's form.

import { errno } from "unenv/node/internal/os/constants";

/** For each of WASI's errors, the code and the description. */
const ERRORS: Record<string, [keyof typeof errno, string]> = {
  access: ["EACCES", "permission denied"],
  "bad-descriptor": ["EBADF", "bad file descriptor"],
  busy: ["EBUSY", "resource busy or locked"],
  "cross-device": ["EXDEV", "cross-device link not permitted"],
  exist: ["EEXIST", "file already exists"],
  "file-too-large": ["EFBIG", "file too large"],
  "illegal-byte-sequence": ["EILSEQ", "illegal byte sequence"],
  // See euston:files.
  "insufficient-memory": ["EMFILE", "too many open files"],
  "insufficient-space": ["ENOSPC", "no space left on device"],
  invalid: ["EINVAL", "invalid argument"],
  "is-directory": ["EISDIR", "illegal operation on a directory"],
  loop: ["ELOOP", "too many symbolic links encountered"],
  "name-too-long": ["ENAMETOOLONG", "name too long"],
  "no-entry": ["ENOENT", "no such file or directory"],
  "no-lock": ["ENOLCK", "no locks available"],
  "not-directory": ["ENOTDIR", "not a directory"],
  "not-empty": ["ENOTEMPTY", "directory not empty"],
  "not-permitted": ["EPERM", "operation not permitted"],
  "read-only": ["EROFS", "read-only file system"],
  "too-many-links": ["EMLINK", "too many links"],
  unsupported: ["ENOTSUP", "operation not supported"],
  "would-block": ["EAGAIN", "resource temporarily unavailable"],
};

/** The reason is WASI's name or Linux's number. */
export function systemError(reason: string | number, syscall: string, path?: string, dest?: string): Error {
  const [code, text] = ERRORS[reason] ?? Object.values(ERRORS).find(([name]) => errno[name] === reason) ?? ["EIO", `error ${reason}`];
  const paths = (path === undefined ? "" : ` '${path}'`) + (dest === undefined ? "" : ` -> '${dest}'`);
  return Object.assign(new Error(`${code}: ${text}, ${syscall}${paths}`), { errno: -errno[code], code, syscall }, path !== undefined && { path }, dest !== undefined && { dest });
}

/** Nothing unless the host has returned the error. */
export function reasonOf(error: unknown): string | number | undefined {
  return (error as { payload?: string | number }).payload;
}

export function hasCode(error: unknown, ...codes: string[]): boolean {
  return codes.includes((error as { code: string }).code);
}

/** Runs an operation whose errors name both paths. */
export function between(syscall: string, path: string, dest: string, operation: () => void): void {
  try {
    operation();
  } catch (error) {
    const number = (error as { errno?: number }).errno;
    throw number ? systemError(-number, syscall, path, dest) : error;
  }
}
