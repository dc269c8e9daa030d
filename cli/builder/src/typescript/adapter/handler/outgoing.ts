// How a handler sends requests.

import { type Send, sendThroughHost } from "../runtime/send.ts";

/** `http.request` sends a body when it is complete. */
export const BUFFERED_BYTES_MAX = Infinity;

export const send: Send = sendThroughHost;

export function agentsFor(_protocol: string): object {
  return {};
}
