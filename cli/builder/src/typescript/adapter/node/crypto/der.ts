// Finds the fields of a certificate.

import { DER } from "@noble/curves/abstract/der.js";

const [SEQUENCE, VERSION] = [0x30, 0xa0];

export function content(tag: number, element: Uint8Array = new Uint8Array()): Uint8Array {
  return DER._tlv.decode(tag, element).v;
}

/** The members of a sequence. Each starts at its tag. */
export function members(sequence: Uint8Array): Uint8Array[] {
  const found = [];
  for (let rest = content(SEQUENCE, sequence); rest.length > 0; rest = DER._tlv.decode(rest[0], rest).l) found.push(rest);
  return found;
}

/** The subject's public key (RFC 5280, section 4.1). */
export function spkiOf(certificate: Uint8Array): Uint8Array {
  const fields = members(members(certificate)[0]);
  const [key, rest] = fields.slice(fields[0][0] === VERSION ? 6 : 5);
  return key.subarray(0, key.length - (rest?.length ?? 0));
}
