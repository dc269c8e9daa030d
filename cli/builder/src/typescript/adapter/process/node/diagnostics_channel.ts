// `node:diagnostics_channel`. unenv cannot trace a call, which drivers attempt unless they learn that a channel has no subscribers.

import upstream from "unenv/node/diagnostics_channel";

Object.defineProperty(Object.getPrototypeOf((upstream as typeof import("node:diagnostics_channel")).tracingChannel("euston")), "hasSubscribers", {
  get(this: Record<string, { hasSubscribers: boolean }>) {
    return ["start", "end", "asyncStart", "asyncEnd", "error"].some((name) => this[name].hasSubscribers);
  },
});

export default upstream;
