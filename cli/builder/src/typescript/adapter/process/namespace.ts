// The namespace objects of modules. An export is a getter until its value is final, and then a plain property, which is much faster.

export type Namespace = Record<string, unknown>;

export function createNamespace(): Namespace {
  return Object.create(null, { [Symbol.toStringTag]: { value: "Module" }, __esModule: { value: true, configurable: true } }) as Namespace;
}

export function defineGetter(namespace: Namespace, name: string, get: () => unknown, enumerable = true): void {
  Object.defineProperty(namespace, name, { get, enumerable, configurable: true });
}

export function defineValue(namespace: Namespace, name: string, value: unknown, enumerable = true): void {
  Object.defineProperty(namespace, name, { value, enumerable, configurable: true });
}

export function copyExport(namespace: Namespace, name: string, source: Namespace, member: string): void {
  const descriptor = Object.getOwnPropertyDescriptor(source, member);
  if (descriptor) Object.defineProperty(namespace, name, descriptor);
}

/** Gives a namespace the exports of a CommonJS module. It calls no getter, because some load further modules or warn. */
export function fillNamespace(namespace: Namespace, exports: unknown, honoursMarker: boolean): void {
  const source = (Object(exports) === exports && !Array.isArray(exports) ? exports : {}) as Namespace;
  for (const name of Object.getOwnPropertyNames(source)) {
    const { get, value, enumerable } = Object.getOwnPropertyDescriptor(source, name) as PropertyDescriptor;
    if (get) defineGetter(namespace, name, () => source[name], enumerable);
    else defineValue(namespace, name, value, enumerable);
  }
  if (!(honoursMarker && source.__esModule && "default" in source)) defineValue(namespace, "default", exports);
}
