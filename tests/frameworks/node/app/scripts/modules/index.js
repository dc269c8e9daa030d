export * from "./counter.js";
export * as inner from "./counter.js";
export { count as renamed } from "./counter.js";
export * from "./late.js";

export function hoisted() {
  return "hoisted";
}
