// IP addresses as text and as wasi:sockets has them.

import type { IpAddress } from "wasi:sockets/network@0.2.12";

const IPV4 = /^((25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)(\.(?!$)|$)){4}$/;

export function parseAddress(text: string): IpAddress | undefined {
  if (IPV4.test(text)) return { tag: "ipv4", val: text.split(".").map(Number) } as IpAddress;
  if (!text.includes(":") || !/^[\da-f:.]+$/i.test(text) || !URL.canParse(`http://[${text}]`)) return undefined;
  const [before, after = []] = new URL(`http://[${text}]`).hostname.slice(1, -1).split("::").map((half) => half.split(":").filter(Boolean).map((group) => parseInt(group, 16)));
  return { tag: "ipv6", val: [...before, ...Array<number>(8 - before.length - after.length).fill(0), ...after] } as IpAddress;
}

export function formatAddress(parts: number[]): string {
  if (parts.slice(0, 6).join() === "0,0,0,0,0,65535") return `::ffff:${parts.slice(6).flatMap((group) => [group >> 8, group & 255]).join(".")}`;
  return parts.length === 4 ? parts.join(".") : new URL(`http://[${parts.map((group) => group.toString(16)).join(":")}]`).hostname.slice(1, -1);
}

export function isIP(given: unknown): 0 | 4 | 6 {
  const text = String(given);
  return IPV4.test(text) ? 4 : parseAddress(text.replace(/%[\da-z.:-]+$/i, ""))?.tag === "ipv6" ? 6 : 0;
}
