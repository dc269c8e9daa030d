// Keeps data current. Browsers allow six HTTP/1.1 connections per origin across all tabs, which is too few for watches.

import { useLayoutEffect, useState } from "preact/hooks";
import { type ApiError, asApiError, get, type Kind, pathOf, type Query, withQuery } from "./client";
import type { List } from "./types";

const INTERVAL_MS = 2000;
const INTERVAL_MAX_MS = 15_000;
/** The interval for a few seconds after an action, while its effects appear. */
const FAST_INTERVAL_MS = 400;
const FAST_PERIOD_MS = 3000;
const ONCE_TIMEOUT_MS = 65_000;
const LIST_STEP = 500;
const REFRESH = "euston-refresh";

export interface Loaded<T> {
  data?: T;
  error?: ApiError;
}

let fastUntil = 0;

/** Reloads everything on the page now. */
export function refresh(): void {
  fastUntil = performance.now() + FAST_PERIOD_MS;
  document.dispatchEvent(new Event(REFRESH));
}

/** Loads `path` while the tab is visible, less often if it is slow. Data remains while `identity` is the same and the cluster is unreachable. */
export function usePoll<T>(path: string | undefined, { identity = path, once = false, intervalMinMs = 0 } = {}): Loaded<T> {
  const [state, setState] = useState<Loaded<T> & { identity?: string }>({});
  // A layout effect sends the request before the browser paints.
  useLayoutEffect(() => {
    if (path === undefined) return;
    let timer = 0;
    let busy = false;
    let active = true;
    const load = async (): Promise<void> => {
      if (busy || (document.hidden && !once)) return;
      clearTimeout(timer);
      busy = true;
      const started = performance.now();
      const { data, error }: Loaded<T> = await get<T>(path, once ? ONCE_TIMEOUT_MS : undefined).then(
        (data) => ({ data }),
        (error) => ({ error: asApiError(error) }),
      );
      busy = false;
      if (!active) return;
      setState((old) => ({ identity, error, data: error?.disconnected && old.identity === identity ? old.data : data }));
      const interval = started < fastUntil ? FAST_INTERVAL_MS : INTERVAL_MS;
      const wait = error?.status === 401 || error?.status === 403 ? INTERVAL_MAX_MS : Math.max(interval, 4 * (performance.now() - started));
      if (!once) timer = setTimeout(load, Math.max(error ? 0 : intervalMinMs, Math.min(wait, INTERVAL_MAX_MS)));
    };
    const triggers = once ? [] : ["visibilitychange", ...(intervalMinMs ? [] : [REFRESH])];
    for (const name of triggers) document.addEventListener(name, load);
    void load();
    return () => {
      active = false;
      clearTimeout(timer);
      for (const name of triggers) document.removeEventListener(name, load);
    };
  }, [path]);
  return state.identity === identity ? state : {};
}

export interface Listed<T> extends Loaded<T[]> {
  /** Set if the server has more items than were loaded. */
  loadMore?: () => void;
  /** The number of items on the server, if it is known. */
  total?: number;
}

/** The first items of a collection. */
export function useList<T>(kind: Kind | undefined, namespace = "", query: Query = {}, first = LIST_STEP): Listed<T> {
  const identity = kind && withQuery(pathOf(kind, namespace), query);
  const [extended, setExtended] = useState({ identity, limit: first });
  const limit = extended.identity === identity ? extended.limit : first;
  const { data, error } = usePoll<List<T>>(kind && withQuery(pathOf(kind, namespace), { ...query, limit }), { identity });
  if (!data) return { error };
  const remaining = data.metadata.continue ? data.metadata.remainingItemCount : 0;
  return {
    data: data.items,
    error,
    total: remaining === undefined ? undefined : data.items.length + remaining,
    loadMore: data.metadata.continue ? () => setExtended({ identity, limit: limit + LIST_STEP }) : undefined,
  };
}
