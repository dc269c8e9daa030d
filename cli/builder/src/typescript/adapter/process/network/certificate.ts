// Describes a peer's certificate (RFC 5280) for the program. The host has verified it.

import { createHash } from "node:crypto";
import { content, members } from "../../node/crypto/der.ts";
import { formatAddress, isIP, parseAddress } from "./addresses.ts";

export interface Certificate {
  subject: Record<string, string | string[]>;
  subjectaltname?: string;
  [field: string]: unknown;
}

const ATTRIBUTES: Record<string, string | undefined> = { 550403: "CN", 550406: "C", 550407: "L", 550408: "ST", "55040a": "O", "55040b": "OU", "2a864886f70d010901": "emailAddress" };
const NAME_KINDS: Record<number, string | undefined> = { 0x81: "email", 0x82: "DNS", 0x86: "URI", 0x87: "IP Address" };
const [ALTERNATIVE_NAMES_OID, EC_OID] = ["551d11", "2a8648ce3d0201"];
const [VERSION, EXTENSIONS, UTC_TIME] = [0xa0, 0xa3, 0x17];

function inner(element: Uint8Array): Buffer {
  return Buffer.from(content(element[0], element));
}

function distinguishedName(name: Uint8Array): Certificate["subject"] {
  const result = Object.create(null) as Certificate["subject"];
  for (const [oid, value] of members(name).map((set) => members(inner(set)).map(inner))) {
    const key = ATTRIBUTES[oid.toString("hex")];
    if (key) result[key] = key in result ? [result[key], String(value)].flat() : String(value);
  }
  return result;
}

function time(element: Uint8Array): string {
  const text = String(inner(element));
  const full = element[0] === UTC_TIME ? (text < "50" ? "20" : "19") + text : text;
  const [, day, month, year, clock] = new Date(full.replace(/^(....)(..)(..)(..)(..)/, "$1-$2-$3T$4:$5:")).toUTCString().split(" ");
  return `${month} ${String(Number(day)).padStart(2)} ${clock} ${year} GMT`;
}

function alternativeName(element: Uint8Array): string {
  const [kind, bytes] = [NAME_KINDS[element[0]], inner(element)];
  if (!kind) return "othername:<unsupported>";
  if (kind === "IP Address") return `${kind}:${bytes.length === 4 ? bytes.join(".") : bytes.toString("hex").toUpperCase().match(/.{4}/g)?.map((group) => group.replace(/^0+(?=.)/, "")).join(":")}`;
  // A name must not pass for several.
  const text = bytes.toString("latin1");
  return `${kind}:${/[^ -~]|["',\\]/.test(text) ? JSON.stringify(text).replaceAll(",", "\\u002c") : text}`;
}

export function describeCertificate(der: Uint8Array): Certificate {
  const fields = members(members(der)[0]);
  const [serial, , issuer, validity, subject, key, ...rest] = fields.slice(Number(fields[0][0] === VERSION));
  const extensions = rest.filter(([tag]) => tag === EXTENSIONS).flatMap((list) => members(inner(list)).map(members));
  const names = extensions.find(([oid]) => inner(oid).toString("hex") === ALTERNATIVE_NAMES_OID)?.at(-1);
  const [algorithm, bits] = members(key);
  const fingerprint = (hash: string): string => createHash(hash).update(der).digest("hex").toUpperCase().replace(/..(?!$)/g, "$&:");
  return {
    subject: distinguishedName(subject),
    issuer: distinguishedName(issuer),
    ...(names && { subjectaltname: members(inner(names)).map(alternativeName).join(", ") }),
    pubkey: inner(members(algorithm)[0]).toString("hex") === EC_OID ? inner(bits).subarray(1) : Buffer.from(key.subarray(0, key.length - (rest[0]?.length ?? 0))),
    valid_from: time(members(validity)[0]),
    valid_to: time(members(validity)[1]),
    serialNumber: inner(serial).toString("hex").toUpperCase().replace(/^00(?=.)/, ""),
    // Hashing is slow, and most connections need none.
    get fingerprint() {
      return fingerprint("sha1");
    },
    get fingerprint256() {
      return fingerprint("sha256");
    },
    get fingerprint512() {
      return fingerprint("sha512");
    },
    raw: Buffer.from(der),
  };
}

/** A wildcard is a whole first label, before at least two others (RFC 9525). */
function matches(hostname: string, pattern: string): boolean {
  const [labels, wanted] = [hostname, pattern].map((name) => name.replace(/[A-Z]/g, (letter) => letter.toLowerCase()).replace(/\.$/, "").split("."));
  return labels.length === wanted.length && wanted.every((label, index) => labels[index] !== "" && (label === labels[index] || (label === "*" && index === 0 && wanted.length > 2)));
}

export function checkServerIdentity(host: string, cert: Certificate): Error | undefined {
  const named = (kind: string): string[] => (cert.subjectaltname ?? "").split(", ").flatMap((name) => (name.startsWith(kind) ? name.slice(kind.length) : []));
  const canonical = (text: string, address = parseAddress(text)): string => (address ? formatAddress(address.val) : text);
  const patterns = named("DNS:").length > 0 ? named("DNS:") : [cert.subject?.CN ?? []].flat();
  if (isIP(host) ? named("IP Address:").some((address) => canonical(address) === canonical(host)) : patterns.some((pattern) => matches(host, pattern))) return undefined;
  const reason = `${host} is not in the certificate's names: ${cert.subjectaltname ?? patterns.join(", ")}`;
  return Object.assign(new Error(`Hostname/IP does not match certificate's altnames: ${reason}`), { code: "ERR_TLS_CERT_ALTNAME_INVALID", reason, host, cert });
}
