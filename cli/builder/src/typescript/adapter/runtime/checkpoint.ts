// Undoes what the top level has stored outside its modules, so that it can run again.

import process from "../node/process.ts";

function saveProperties(target: object): () => void {
  const saved = new Map(Reflect.ownKeys(target).map((name) => [name, Reflect.getOwnPropertyDescriptor(target, name) as PropertyDescriptor]));
  return () => {
    for (const name of Reflect.ownKeys(target)) {
      if (!saved.has(name) && !Reflect.deleteProperty(target, name)) Reflect.set(target, name, undefined);
    }
    for (const [name, descriptor] of saved) Reflect.defineProperty(target, name, descriptor);
  };
}

/** The result returns to the present state. */
export function checkpoint(): () => void {
  const restorers = [globalThis, console, process].map(saveProperties);
  return () => {
    for (const restore of restorers) restore();
    process.removeAllListeners();
  };
}
