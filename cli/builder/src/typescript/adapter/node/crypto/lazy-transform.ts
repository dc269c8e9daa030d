// A stream that is initialised when it is first used as one. Most hashes and ciphers never are.

import { Transform, type TransformOptions } from "node:stream";

type Lazy = { _options?: TransformOptions };

function Base(this: Lazy, options?: TransformOptions): void {
  this._options = options;
}
Object.setPrototypeOf(Base.prototype, Transform.prototype);

for (const name of ["_readableState", "_writableState"]) {
  Object.defineProperty(Base.prototype, name, {
    get(this: Lazy): unknown {
      Reflect.apply(Transform, this, [this._options]);
      return Reflect.get(this, name);
    },
    set(this: Lazy, value: unknown) {
      Object.defineProperty(this, name, { value, writable: true, enumerable: true, configurable: true });
    },
  });
}

export const LazyTransform = Base as unknown as typeof Transform;
