// The engine has no WebAssembly, and packages that test for it must find none. Others start to compile a module when they are imported,
// and may never use it. They fail only where they await it.

import { needHost } from "../runtime/snapshot.ts";

export class WasmError extends Error {
  readonly code = "ENOTSUP";
}

async function refuse(): Promise<never> {
  needHost("WebAssembly");
  throw new WasmError("WebAssembly is not supported in a sandbox");
}

export const absentWasm = { compile: refuse, instantiate: refuse };
