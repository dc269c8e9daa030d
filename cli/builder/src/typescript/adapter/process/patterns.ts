// Replaces `\p{…}` in a regular expression that is made at run time, because the engine has no Unicode tables.

/** `classes` has the contents of a character class for escapes such as `p{L}`. The engine reports any other as an error. */
export function expandPattern(pattern: string, classes: Record<string, string | undefined>, allowsNesting: boolean): string {
  let isInClass = false;
  return pattern.replace(/\\([pP]\{[\w=]+\})|\\[^]|[[\]]/g, (token, escape?: string) => {
    if (token.length === 1) isInClass = token === "[" && !allowsNesting;
    const contents = escape && classes[escape];
    return !contents ? token : isInClass ? contents : `[${contents}]`;
  });
}

/** From a place in a regular expression to the end of its character class, unless a class starts or the literal ends first. */
const REST_OF_CLASS = /(?:\\.|[^[\]/\\\n]|\/(?![dgimsy]*[uv]))*\]/y;

/** The same for the literals in a script. In a string, such an escape has two backslashes. */
export function expandLiterals(code: string, classes: Record<string, string | undefined>): string {
  return code.replace(/\\([pP]\{[\w=]+\})|\\\\/g, (token, escape: string | undefined, offset: number) => {
    const contents = escape && classes[escape];
    REST_OF_CLASS.lastIndex = offset;
    return !contents ? token : REST_OF_CLASS.test(code) ? contents : `[${contents}]`;
  });
}
