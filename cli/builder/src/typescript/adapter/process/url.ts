// The engine's URL. It never frees a base that is given as text, and its collector does not count the parsed form.

import { charge } from "./memory.ts";
import { searchParamsOf } from "./search-params.ts";

const RECORD_BYTES = 128;

export const URL: typeof globalThis.URL = new Proxy(globalThis.URL, {
  construct(parse, args, target): object {
    if (args[1] !== undefined && !(args[1] instanceof parse)) args[1] = new URL(args[1]);
    const url: globalThis.URL = Reflect.construct(parse, args, target === URL ? parse : target);
    charge(RECORD_BYTES + url.href.length);
    return url;
  },
});

Object.defineProperties(URL.prototype, {
  constructor: { value: URL },
  searchParams: {
    get(this: globalThis.URL) {
      return searchParamsOf(this);
    },
  },
});
