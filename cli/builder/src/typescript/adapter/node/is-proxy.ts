// `util.types.isProxy`. The engine has no such test, but names an object's class in an error, without calling a trap.

const { has } = WeakSet.prototype;

export function isProxy(value: unknown): boolean {
  if (Object(value) !== value) return false;
  try {
    has.call(value, isProxy);
    return false;
  } catch (error) {
    return (error as Error).message.endsWith(" Proxy");
  }
}
