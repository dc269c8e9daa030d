// `node:dns`. The host resolves names to addresses, and offers no other records.

import type { LookupAddress, LookupOptions } from "node:dns";
import { codedError } from "../../node/http-message.ts";
import { missingMembers } from "../../node/missing.ts";
import { isIP } from "../network/addresses.ts";
import { resolveName } from "../network/tcp.ts";
import { nextTick } from "../tasks.ts";

type Query = (...args: never[]) => Promise<unknown>;

const OTHER_QUERIES = ["lookupService", "reverse", ...["Any", "Caa", "Cname", "Mx", "Naptr", "Ns", "Ptr", "Soa", "Srv", "Txt"].map((type) => `resolve${type}`)];
let order = "verbatim";

async function lookupAll(hostname: string, wanted?: number | string): Promise<LookupAddress[]> {
  if (isIP(hostname)) return [{ address: hostname, family: isIP(hostname) }];
  const only = Number(String(wanted).at(-1));
  const found = (await resolveName(hostname)).map((address) => ({ address, family: isIP(address) })).filter(({ family }) => !only || family === only);
  if (found.length === 0) throw Object.assign(codedError("ENOTFOUND", `getaddrinfo ENOTFOUND ${hostname}`), { syscall: "getaddrinfo", hostname });
  return order === "verbatim" ? found : found.sort((a, b) => (order === "ipv4first" ? 1 : -1) * (a.family - b.family));
}

async function lookup(hostname: string, given?: LookupOptions | number): Promise<LookupAddress | LookupAddress[]> {
  const options = typeof given === "number" ? { family: given } : given;
  const found = await lookupAll(hostname, options?.family);
  return options?.all ? found : found[0];
}

async function unsupported(name: string): Promise<never> {
  throw codedError("ENOTIMP", `dns.${name} is not supported: a sandbox can look up only addresses`);
}

async function resolve(hostname: string, type = "A"): Promise<string[]> {
  return type === "A" || type === "AAAA" ? (await lookupAll(hostname, type === "A" ? 4 : 6)).map(({ address }) => address) : unsupported(`resolve of ${type} records`);
}

function withCallback(query: Query): (...args: unknown[]) => void {
  const call = (...args: unknown[]): void => {
    const done = args.pop() as () => void;
    query(...(args as never[])).then(
      (result) => nextTick(done, null, ...(Array.isArray(result) ? [result] : Object.values(result as object))),
      (error: unknown) => nextTick(done, error),
    );
  };
  return Object.assign(call, { [Symbol.for("nodejs.util.promisify.custom")]: query });
}

const queries: Record<string, Query> = {
  ...Object.fromEntries(OTHER_QUERIES.map((name) => [name, () => unsupported(name)])),
  resolve,
  resolve4: (hostname: string, options?: { ttl?: boolean }) => (options?.ttl ? unsupported("resolve4 with ttl") : resolve(hostname)),
  resolve6: (hostname: string, options?: { ttl?: boolean }) => (options?.ttl ? unsupported("resolve6 with ttl") : resolve(hostname, "AAAA")),
};
const servers = missingMembers("dns", "getServers setServers", "the node resolves names");
const common = {
  ...servers,
  ADDRCONFIG: 32,
  ALL: 16,
  V4MAPPED: 8,
  ...Object.fromEntries(["CONNREFUSED", "NODATA", "NOTFOUND", "NOTIMP", "REFUSED", "SERVFAIL", "TIMEOUT"].map((name) => [name, `E${name}`])),
  getDefaultResultOrder: (): string => order,
  setDefaultResultOrder: (given: string): void => void (order = given),
};

const callbacks = Object.fromEntries(Object.entries(queries).map(([name, query]) => [name, withCallback(query)]));

/** The node's servers, timeouts and retries apply. */
function resolverWith(methods: object): unknown {
  function Resolver(): void {}
  Object.assign(Resolver.prototype as object, methods, servers);
  return Resolver;
}

export default {
  ...common,
  ...callbacks,
  lookup: withCallback(lookup),
  Resolver: resolverWith(callbacks),
  promises: { ...common, ...queries, lookup, Resolver: resolverWith(queries) },
};
