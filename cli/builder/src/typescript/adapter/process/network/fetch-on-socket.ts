// Sends a request of `fetch` with `node:http`, for the settings that wasi:http does not have.

import type { ClientRequest } from "node:http";
import type { Chunks, Content, HeaderList } from "../../runtime/messages.ts";
import { frameBody, type Received } from "../../runtime/send.ts";

async function writeBody(request: ClientRequest, body: Chunks | null): Promise<void> {
  for (let chunk = await body?.read(); chunk; chunk = await body?.read()) {
    if (request.destroyed) return body?.cancel();
    if (!request.write(chunk)) await new Promise<void>((resume) => {
      const stop = (): void => (request.off("drain", stop).off("close", stop), resume());
      request.on("drain", stop).on("close", stop);
    });
  }
  request.end();
}

export function sendOnSocket(method: string, url: URL, given: Headers, content: Content, signal: AbortSignal, options: object): Promise<Received> {
  const client = (url.protocol === "https:" ? require("node:https") : require("node:http")) as typeof import("node:http");
  const headers = new Headers(given);
  const body = frameBody(method, headers, content);
  headers.delete("transfer-encoding");
  if (body && !headers.has("content-length")) headers.set("transfer-encoding", "chunked");
  return new Promise((resolve, reject) => {
    const request = client.request(url, { ...options, method, headers: Object.fromEntries(headers), signal: undefined, timeout: undefined });
    let cancel = (reason?: unknown): void => void request.destroy(reason as Error);
    signal.addEventListener("abort", () => cancel(signal.reason));
    Object.assign(request, { strictContentLength: true });
    request.on("error", reject).on("response", (response) => {
      const chunks = response.on("error", () => {})[Symbol.asyncIterator]();
      const list: HeaderList = Object.entries(response.headersDistinct).flatMap(([name, values = []]) => values.map((value): [string, string] => [name, value]));
      // This leaves the socket to the agent if the body has ended.
      cancel = (reason) => void response.destroy(reason as Error);
      resolve({ status: response.statusCode as number, headers: list, body: { read: async () => (await chunks.next()).value as Uint8Array | undefined, cancel } });
    });
    writeBody(request, body).catch((error: Error) => request.destroy(error));
  });
}
