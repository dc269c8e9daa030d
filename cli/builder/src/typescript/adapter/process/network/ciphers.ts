// Judges a list of ciphers in OpenSSL's syntax. The host's suites are fixed, so a list can be accepted only if it permits them all.

export const TLS12_SUITES = ["ECDSA", "RSA"].flatMap((key) => ["AES128-GCM-SHA256", "AES256-GCM-SHA384", "CHACHA20-POLY1305"].map((cipher) => `ECDHE-${key}-${cipher}`));
export const TLS13_SUITES = ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];
/** Keywords that match none of the host's suites. */
export const UNUSED_KEYWORDS = "aNULL eNULL NULL ADH AECDH LOW MEDIUM EXP EXPORT SSLv2 SSLv3 MD5 SHA1 SHA DES 3DES RC2 RC4 IDEA SEED CAMELLIA ARIA DSS PSK SRP kRSA DH DHE EDH".split(" ");

/** False also for a list that is not understood. */
export function permitsAllSuites(list: unknown): boolean {
  if (typeof list !== "string") return false;
  const terms = list.split(/[:, ]+/).filter(Boolean);
  const isHarmless = (term: string): boolean => (/^[!-]/.test(term) ? UNUSED_KEYWORDS.includes(term.slice(1)) : /^([\w+.-]+|@STRENGTH)$/.test(term));
  const hasAll = (suites: string[]): boolean => suites.every((suite) => terms.includes(suite));
  const hasTls12 = terms[0] === "DEFAULT" || terms.includes("ALL") || terms.includes("HIGH") || hasAll(TLS12_SUITES);
  // A list that names no suite of TLS 1.3 keeps them all.
  const hasTls13 = hasAll(TLS13_SUITES) || !terms.some((term) => term.startsWith("TLS_"));
  return terms.every(isHarmless) && hasTls12 && hasTls13;
}
