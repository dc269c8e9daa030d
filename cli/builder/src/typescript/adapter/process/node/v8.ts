// `node:v8`. The engine is another one, so only the size of the heap is known.

import * as upstream from "unenv/node/v8";
import { constantsOf } from "../../node/missing.ts";
import { memoryLimit } from "../usage.ts";

function getHeapStatistics(): object {
  const { heapTotal, heapUsed } = process.memoryUsage();
  return { total_heap_size: heapTotal, total_physical_size: heapTotal, used_heap_size: heapUsed, heap_size_limit: memoryLimit(), total_available_size: memoryLimit() - heapUsed };
}

export default {
  ...constantsOf("v8", upstream.default, "the engine is SpiderMonkey"),
  promiseHooks: constantsOf("v8.promiseHooks", upstream.promiseHooks),
  startupSnapshot: { ...constantsOf("v8.startupSnapshot", upstream.startupSnapshot), isBuildingSnapshot: () => false },
  getHeapStatistics,
  /** The heap has none of V8's spaces. */
  getHeapSpaceStatistics: () => [],
};
