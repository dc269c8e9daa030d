// `node:cluster`. The node starts a container's workers, and the first of them is the primary.

import { EventEmitter } from "node:events";
import { missingMembers } from "../../node/missing.ts";
import { workerIndex } from "../usage.ts";

const REMEDY = "call the worker's code directly, and set `workers` under [sandbox] or `replicas` in euston.toml";
const worker = Object.defineProperty(Object.assign(new EventEmitter(), { process }, missingMembers("cluster.worker", "send disconnect kill")), "id", { get: workerIndex });
const isPrimary = { get: (): boolean => workerIndex() === 0, enumerable: true };
const members = { SCHED_NONE: 1, SCHED_RR: 2, schedulingPolicy: 2, settings: {}, workers: {}, ...missingMembers("cluster", "fork disconnect setupPrimary setupMaster Worker", REMEDY) };

export default Object.defineProperties(Object.assign(new EventEmitter(), members), {
  isPrimary,
  isMaster: isPrimary,
  isWorker: { get: () => !isPrimary.get(), enumerable: true },
  worker: { get: () => (isPrimary.get() ? undefined : worker) },
});
