// Lines of output with colours and a search. The view follows new lines while it is scrolled to the end.

import type { ComponentChildren, VNode } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import type { Loaded } from "../api/poll";
import { spansOf } from "../model/ansi";
import { Card, Empty, Filter, Missing } from "./parts";

export interface Line {
  /** Its time and source. */
  prefix?: string;
  text: string;
}

export function Coloured({ text }: { text: string }): VNode {
  return (
    <>
      {spansOf(text).map(({ text, style }) => (
        <span style={style}>{text}</span>
      ))}
    </>
  );
}

export function LogCard({ data: lines, error, children }: Loaded<Line[]> & { children?: ComponentChildren }): VNode {
  const [search, setSearch] = useState("");
  const shown = useMemo(() => {
    const plain = ({ prefix = "", text }: Line): string => spansOf(text).reduce((all, span) => all + span.text, prefix);
    const matches = search ? lines?.filter((line) => plain(line).toLowerCase().includes(search.toLowerCase())) : lines;
    return (matches ?? []).map(({ prefix, text }) => (
      <div>
        {prefix && <span class="prefix">{prefix}</span>}
        <Coloured text={text} />
        {"\n"}
      </div>
    ));
  }, [lines, search]);
  const view = useRef<HTMLPreElement>(null);
  const atEnd = useRef(true);
  useLayoutEffect(() => {
    if (atEnd.current) view.current?.scrollTo(0, view.current.scrollHeight);
  }, [shown]);
  return (
    <Card title="Log" aside={[children, <Filter value={search} onChange={setSearch} placeholder="Search" />]}>
      {!lines && <Missing error={error} />}
      {lines && shown.length === 0 && <Empty title={lines.length ? "No matching lines" : "No output yet"} />}
      {shown.length > 0 && (
        <pre
          class="log"
          ref={view}
          tabIndex={0}
          onScroll={({ currentTarget: { scrollHeight, scrollTop, clientHeight } }) =>
            (atEnd.current = scrollHeight - scrollTop - clientHeight < 20)
          }
        >
          {shown}
        </pre>
      )}
      {lines && error && <footer>Reconnecting: {error.message}</footer>}
    </Card>
  );
}
