// Node.js's constructors are functions, which programs call without `new`, or on an object of their own.

/** The same class. For `call(object)`, its constructor must neither keep `this` nor have private fields. */
export function callable<T extends new (...args: never[]) => object>(Class: T): T {
  function Constructor(this: unknown, ...args: never[]): object {
    const made = Reflect.construct(Class, args, (new.target as unknown as T | undefined) ?? Class) as object;
    return !new.target && this instanceof Class ? Object.assign(this, made) : made;
  }
  Constructor.prototype = Object.defineProperty(Class.prototype, "constructor", { value: Constructor });
  // The bundler adds a prefix or a number to some names.
  Object.defineProperty(Constructor, "name", { value: Class.name.replace(/^_|\d+$/g, "") });
  return Object.setPrototypeOf(Constructor, Class) as T;
}
