// The log of a container, streamed, and that of an application.

import type { VNode } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { type ApiError, asApiError, pathOf, send, withQuery } from "../api/client";
import { LINES_MAX, useWorkloadLogs } from "../api/logs";
import type { Pod } from "../api/types";
import type { App } from "../model/apps";
import { age, clock } from "../model/format";
import { containerStatuses } from "../model/status";
import { Coloured, LogCard } from "../ui/log";
import { Card, Notice } from "../ui/parts";

const CHARACTERS_MAX = 300_000;
const RENDER_MS = 100;
const RECONNECT_MS = 3000;

/** Follows the log while the tab is visible, and reads it again when the stream ends. */
function useLog(path: string): { text?: string; error?: ApiError } {
  const [log, setLog] = useState<{ text?: string; error?: ApiError }>({});
  useEffect(() => {
    let abort = new AbortController();
    const follow = async (signal: AbortSignal): Promise<void> => {
      while (!signal.aborted) {
        let text = "";
        const render = (): void => setLog((old) => (signal.aborted || old.text === text ? old : { text }));
        let timer = 0;
        try {
          const reader = (await send(path, { signal })).body?.pipeThrough(new TextDecoderStream()).getReader();
          timer = setInterval(render, RENDER_MS);
          for (let chunk = await reader?.read(); chunk?.value !== undefined; chunk = await reader?.read()) {
            text = (text + chunk.value).slice(-CHARACTERS_MAX);
          }
          render();
        } catch (error) {
          if (!signal.aborted) setLog((old) => ({ ...old, error: asApiError(error) }));
        }
        clearInterval(timer);
        await new Promise((resolve) => setTimeout(resolve, RECONNECT_MS));
      }
    };
    const restart = (): void => {
      abort.abort();
      abort = new AbortController();
      if (!document.hidden) void follow(abort.signal);
    };
    setLog({});
    restart();
    document.addEventListener("visibilitychange", restart);
    return () => {
      abort.abort();
      document.removeEventListener("visibilitychange", restart);
    };
  }, [path]);
  return log;
}

export function Logs({ pod }: { pod: Pod }): VNode {
  const names = [...pod.spec.containers, ...(pod.spec.initContainers ?? [])].map(({ name }) => name);
  const [container, setContainer] = useState(names[0]);
  const [wantsPrevious, setPrevious] = useState(false);
  const status = containerStatuses(pod).find(({ name }) => name === container);
  const hasPrevious = status?.lastState?.terminated !== undefined;
  const previous = hasPrevious && wantsPrevious;
  const path = `${pathOf("Pod", pod.metadata.namespace, pod.metadata.name)}/log`;
  const { text, error } = useLog(withQuery(path, { container, previous, follow: !previous, tailLines: LINES_MAX }));
  const lines = useMemo(
    () =>
      text
        ?.match(/[^\n]*\n|[^\n]+/g)
        ?.slice(-LINES_MAX)
        .map((line) => ({ text: line.trimEnd() })) ?? [],
    [text],
  );
  return (
    <LogCard data={text === undefined ? undefined : lines} error={error}>
      <label class="row">
        <input type="checkbox" disabled={!hasPrevious} checked={previous} onChange={(event) => setPrevious(event.currentTarget.checked)} />
        Previous run
      </label>
      <select aria-label="Container" onChange={(event) => setContainer(event.currentTarget.value)}>
        {names.map((name) => (
          <option>{name}</option>
        ))}
      </select>
    </LogCard>
  );
}

export function AppLogs({ app }: { app: App }): VNode {
  const { data, error } = useWorkloadLogs(app.workloads, app.object.metadata.creationTimestamp);
  const source = (pod: string): string => pod.slice(pod.lastIndexOf("-") + 1);
  const lines = useMemo(
    () => data?.lines.map(({ time, pod, text }) => ({ prefix: `${clock(Date.parse(time) / 1000)} ${source(pod)} `, text })),
    [data],
  );
  return (
    <>
      {!!data?.unavailable?.length && (
        <Notice tone="warn" title="Lines are missing">
          These nodes do not respond: {data.unavailable.join(", ")}.
        </Notice>
      )}
      <LogCard data={lines} error={error}>
        {data?.gap && <span class="muted">Some lines were skipped</span>}
      </LogCard>
      {!!data?.traps.length && (
        <Card title="Last traps">
          <pre class="log traps" tabIndex={0}>
            {data.traps.toReversed().map(({ time, pod, message, output = [] }) => (
              <p>
                <span class="prefix">{`${age(time)} ago in ${pod}\n`}</span>
                <Coloured text={[...output, message].join("\n")} />
              </p>
            ))}
          </pre>
        </Card>
      )}
    </>
  );
}
