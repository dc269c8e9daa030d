// `node:url`.

import upstream from "unenv/node/url";

type Parse = (text: unknown, parsesQuery?: boolean, slashesDenoteHost?: boolean) => Parsed;
interface Parsed {
  parse: Parse;
  resolve(relative: Parsed): string;
}

const { Url } = upstream as unknown as { Url: new () => Parsed };

/** unenv's functions print a deprecation warning, which Node.js omits for packages such as Express. */
const parse: Parse = (text, ...options) => (text instanceof Url ? text : new Url().parse(text, ...options));
const resolve = (base: string, relative: string): string => parse(base, false, true).resolve(parse(relative, false, true));

export default { ...upstream, parse, resolve, URLSearchParams };
