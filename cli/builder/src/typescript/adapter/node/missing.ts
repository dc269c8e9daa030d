// Stand-ins for the parts of Node.js that a sandbox lacks. Each throws an error with its name.

export function notSupported(name: string, reason?: string): Error {
  return Object.assign(new Error(`${name} is not supported${reason ? `: ${reason}` : " in a sandbox"}`), { code: "ENOTSUP" });
}

/** A function or constructor that throws. A package can still extend or promisify it while it loads. */
export function missing(name: string, reason?: string): () => never {
  return function () {
    throw notSupported(name, reason);
  };
}

/** `names` are separated by spaces. */
export function missingMembers(module: string, names: string, reason?: string): Record<string, () => never> {
  return Object.fromEntries(names.split(" ").map((name) => [name, missing(`${module}.${name}`, reason)]));
}

/** Keeps the constants of one of unenv's modules, and replaces its functions, many of which would do nothing. */
export function constantsOf(module: string, upstream: object, reason?: string): Record<string, unknown> {
  return Object.fromEntries(Object.entries(upstream).map(([name, value]) => [name, typeof value === "function" ? missing(`${module}.${name}`, reason) : value]));
}
