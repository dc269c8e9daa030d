// Charts of request rate, errors and latency.

import type { VNode } from "preact";
import { useEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import { useSession } from "../api/session";
import type { Ref } from "../api/types";
import { clock, latency, number, percent } from "../model/format";
import { earlier, type Totals, totals } from "../model/traffic";
import { Card, Missing } from "./parts";

const HEIGHT = 140;
const SPAN_MIN_SECONDS = 30;
/** A longer time between two samples, as in a hidden tab, is drawn as a gap. */
const GAP_SECONDS = 20;
// These colours are legible in both themes.
const AXIS = { stroke: "#858ca0", font: "11px Inter, system-ui, sans-serif", ticks: { show: false } };

interface Props {
  points: [number, Totals | undefined][];
  series: [field: keyof Totals, label: string, colour: string][];
  format: (value: number) => string;
  /** The least upper bound of the vertical axis. */
  floor: number;
}

function timeRange({ data: [times = []] }: uPlot): [number, number] {
  const last = times[times.length - 1] ?? Date.now() / 1000;
  return [Math.min(times[0] ?? last, last - SPAN_MIN_SECONDS), last];
}

/** The values without a neighbour, which a line would not show. */
function isolated({ data }: uPlot, series: number): number[] {
  const has = (index: number): boolean => typeof data[series]?.[index] === "number";
  return Array.from(data[0], (_, index) => index).filter((index) => has(index) && !has(index - 1) && !has(index + 1));
}

function Chart({ points, series, format, floor }: Props): VNode {
  const element = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>();
  useEffect(() => {
    const parent = element.current;
    if (!parent) return;
    const options: uPlot.Options = {
      width: parent.clientWidth,
      height: HEIGHT,
      padding: [8, 24, 0, 0],
      cursor: { y: false, drag: { x: false } },
      scales: {
        x: { range: timeRange },
        y: { range: (_, __, max) => [0, Math.max(floor, max * 1.15)] },
      },
      axes: [
        { ...AXIS, size: 26, gap: 9, space: 80, grid: { show: false }, values: (_, ticks) => ticks.map(clock) },
        { ...AXIS, size: 58, grid: { stroke: "#858ca026", width: 1 }, values: (_, ticks) => ticks.map(format) },
      ],
      series: [
        {},
        ...series.map(([, label, stroke]): uPlot.Series => ({
          label,
          stroke,
          width: 2,
          fill: series.length === 1 ? `${stroke}22` : undefined,
          points: { show: false, size: 5, fill: stroke, filter: isolated },
          value: (_, value) => (value === null || value === undefined ? "" : format(value)),
        })),
      ],
    };
    const chart = (plot.current = new uPlot(options, undefined, parent));
    const observer = new ResizeObserver(() => chart.setSize({ width: parent.clientWidth, height: HEIGHT }));
    observer.observe(parent);
    return () => {
      observer.disconnect();
      chart.destroy();
    };
  }, []);
  useEffect(() => {
    plot.current?.setData([points.map(([time]) => time), ...series.map(([field]) => points.map(([, values]) => values?.[field] ?? null))]);
  }, [points.length, points.at(-1)?.[0]]);
  return <div class="chart" ref={element} />;
}

/** The last hour of traffic of the given workloads, or of all in the selected namespace. */
export function TrafficCharts({ workloads }: { workloads?: Ref[] }): VNode {
  const { traffic } = useSession();
  const { history, error } = traffic;
  if (error && history.length === 0) {
    return (
      <Card title="Traffic">
        <Missing error={error} />
      </Card>
    );
  }
  const recent = history.flatMap((sample, index): Props["points"] => {
    const gap = sample.time - (history[index - 1] ?? sample).time > GAP_SECONDS;
    const point: [number, Totals] = [sample.time, totals(sample, workloads)];
    return gap ? [[sample.time - 1, undefined], point] : [point];
  });
  const points = [...earlier(traffic).map((sample): [number, Totals] => [sample.time, totals(sample, workloads)]), ...recent];
  const now = totals(history.at(-1), workloads);
  return (
    <div class="grid charts">
      <Card title="Requests" aside={<b>{number(now.requestsPerSecond)}/s</b>}>
        <Chart points={points} format={number} floor={1} series={[["requestsPerSecond", "requests/s", "#6f68f2"]]} />
      </Card>
      <Card title="Errors" aside={<b>{percent(now.errorsPerSecond, now.requestsPerSecond)}</b>}>
        <Chart points={points} format={number} floor={1} series={[["errorsPerSecond", "5xx responses/s", "#e5484d"]]} />
      </Card>
      <Card title={workloads && workloads.length < 2 ? "Latency" : "Highest latency"} aside={<b>p95 {latency(now.p95)}</b>}>
        <Chart
          points={points}
          format={latency}
          floor={0.001}
          series={[
            ["p50", "p50", "#12a594"],
            ["p95", "p95", "#6f68f2"],
            ["p99", "p99", "#e08a1e"],
          ]}
        />
      </Card>
    </div>
  );
}
