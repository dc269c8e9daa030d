// The application that an entry file exports.

import type { Request } from "./messages.ts";

type Module = Record<string, unknown>;

export type Fetch = (request: Request, env: object, context: object) => unknown;

/** What a URL parser would change. The first is a faster test for the usual case. */
const [PLAIN, NOT_NORMAL] = [/^[\w/?=&-]*$/, /[^\w\-/?=&%.~+,:]|\/\.|%2e/i];
export const NO_HANDLER = "the entry file starts no server and exports no application; export an object with a fetch method, or a Hono or Express application, as its default";

export function exportedApplication(module: Module): { fetch: Fetch } | { listen: (port: number) => void } | undefined {
  const main = module.default as Module | undefined;
  for (const app of [main, main?.default, module.app, main?.app, module] as (Module | undefined)[]) {
    if (typeof app?.fetch === "function") return { fetch: app.fetch.bind(app) as Fetch };
    if (typeof app?.listen === "function") return { listen: app.listen.bind(app) as () => void };
  }
  return undefined;
}

export function requestUrl(isSecure: boolean, authority: string, path: string): string {
  const url = `${isSecure ? "https" : "http"}://${authority}${path}`;
  return !PLAIN.test(path) && NOT_NORMAL.test(path) ? new URL(url).href : url;
}
