// Follows the output and the traps that nodes keep for workloads, also for those without pods.

import { useEffect, useRef, useState } from "preact/hooks";
import { keyOf } from "../model/traffic";
import { asApiError, get, withQuery } from "./client";
import type { Loaded } from "./poll";
import type { Ref, WorkloadLogs } from "./types";

export const LINES_MAX = 1000;
const TRAPS_MAX = 10;
/** Revisions or Jobs of one application. */
const WORKLOADS_MAX = 10;
const INTERVAL_MS = 1500;

type Logs = Omit<WorkloadLogs, "cursor">;

function merged(old: Logs | undefined, added: Logs[]): Logs {
  const all = old ? [old, ...added] : added;
  const last = <T extends { time: string }>(items: T[], count: number): T[] =>
    items.sort((a, b) => Date.parse(a.time) - Date.parse(b.time)).slice(-count);
  return {
    lines: last(
      all.flatMap((logs) => logs.lines),
      LINES_MAX,
    ),
    traps: last(
      all.flatMap((logs) => logs.traps),
      TRAPS_MAX,
    ),
    gap: all.some((logs) => logs.gap),
    unavailable: [...new Set(added.flatMap((logs) => logs.unavailable ?? []))],
  };
}

/** `sinceTime` excludes earlier workloads of the same names. */
export function useWorkloadLogs(workloads: Ref[], sinceTime?: string): Loaded<Logs> {
  const [state, setState] = useState<Loaded<Logs>>({});
  const current = useRef(workloads);
  current.current = workloads;
  useEffect(() => {
    const cursors = new Map<string, string>();
    let active = true;
    const read = async (ref: Ref): Promise<[string, WorkloadLogs]> => {
      const cursor = cursors.get(keyOf(ref));
      const path = `/euston/v1/logs/${[ref.namespace, ref.kind, ref.name].map(encodeURIComponent).join("/")}`;
      return [keyOf(ref), await get(withQuery(path, { sinceTime, cursor, tailLines: cursor ? undefined : LINES_MAX }))];
    };
    const follow = async (): Promise<void> => {
      for (; active; await new Promise((resolve) => setTimeout(resolve, INTERVAL_MS))) {
        if (document.hidden) continue;
        try {
          const results = await Promise.all(current.current.slice(0, WORKLOADS_MAX).map(read));
          for (const [key, { cursor }] of results) cursors.set(key, cursor);
          const added = results.map(([, logs]) => logs);
          if (active) setState((old) => ({ data: merged(old.data, added) }));
        } catch (error) {
          if (active) setState((old) => ({ ...old, error: asApiError(error) }));
        }
      }
    };
    setState({});
    void follow();
    return () => void (active = false);
  }, [sinceTime]);
  return state;
}
