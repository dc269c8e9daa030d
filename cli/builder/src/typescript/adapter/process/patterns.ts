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
