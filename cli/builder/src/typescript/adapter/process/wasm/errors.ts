// The error types of `WebAssembly`.

export class CompileError extends Error {}
export class LinkError extends Error {}
export class RuntimeError extends Error {}

for (const [name, kind] of Object.entries({ CompileError, LinkError, RuntimeError })) {
  Object.defineProperty(kind, "name", { value: name });
  Object.defineProperty(kind.prototype, "name", { value: name, writable: true, configurable: true });
}

export function invalid(message: string): never {
  throw new CompileError(message);
}

/** A `CompileError`, as in an engine without the feature, so that a package can choose another module. */
export function unsupported(feature: string): never {
  throw Object.assign(new CompileError(`WebAssembly with ${feature} is not supported in a sandbox`), { code: "ENOTSUP" });
}

export function trap(message: string): never {
  throw new RuntimeError(message);
}
