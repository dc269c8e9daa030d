// The first view. It counts pods without loading them.

import type { VNode } from "preact";
import { useApps } from "../api/apps";
import { type Listed, useList } from "../api/poll";
import { useSession } from "../api/session";
import { bytes, number, percent, quantity } from "../model/format";
import { rank } from "../model/health";
import { isTrue } from "../model/status";
import { TrafficCharts } from "../ui/charts";
import { Events } from "../ui/events";
import { HealthCard, useHealth } from "../ui/health";
import { Card, errorTitle, Header, Stat } from "../ui/parts";
import { AppTable } from "./apps";
import { MemberCard, type Nodes, NodeTable, useNodes } from "./nodes";

function note(list: Listed<unknown>, text: string): string {
  if (!list.data) return list.error ? errorTitle(list.error) : "Loading…";
  return list.loadMore ? `${text}, of the first ${number(list.data.length)}` : text;
}

function Usage({
  label,
  resource,
  nodes,
  format,
}: {
  label: string;
  resource: string;
  nodes: Nodes;
  format: (value: number) => string;
}): VNode {
  const measured = nodes.data?.filter((node) => nodes.usage.has(node.metadata.name)) ?? [];
  const used = measured.reduce((sum, node) => sum + quantity(nodes.usage.get(node.metadata.name)?.[resource]), 0);
  const capacity = measured.reduce((sum, node) => sum + quantity(node.status?.allocatable?.[resource]), 0);
  return (
    <Stat label={label} value={percent(used, capacity)}>
      {note(nodes, capacity ? `${format(used)} of ${format(capacity)}${resource === "cpu" ? " cores" : ""}` : "No measurements")}
    </Stat>
  );
}

export function OverviewPage(): VNode {
  const { namespace } = useSession();
  const nodes = useNodes();
  const apps = useApps(namespace);
  const pods = useList("Pod", namespace, {}, 1);
  const pending = useList("Pod", namespace, { fieldSelector: "status.phase=Pending" }, 1);
  const ready = nodes.data?.filter((node) => isTrue(node, "Ready")).length ?? 0;
  const unhealthy = apps.data?.filter((app) => rank(app.status) < 2).length;
  return (
    <>
      <Header title="Overview" />
      <div class="grid stats">
        <Stat
          label="Nodes ready"
          value={nodes.data && `${ready} / ${nodes.data.length}`}
          tone={ready < (nodes.data?.length ?? 0) ? "bad" : undefined}
        >
          {note(nodes, ready === nodes.data?.length ? "All ready" : `${(nodes.data?.length ?? 0) - ready} not ready`)}
        </Stat>
        <Stat
          label="Applications"
          value={apps.data && number(apps.data.length)}
          tone={apps.data?.[0]?.status.tone === "bad" ? "bad" : undefined}
        >
          {note(apps, unhealthy ? `${unhealthy} not healthy` : "No problems")}
        </Stat>
        <Stat label="Pods" value={pods.total === undefined ? undefined : number(pods.total)}>
          {note({ ...pending, loadMore: undefined }, `${pending.total === undefined ? "Several" : number(pending.total)} pending`)}
        </Stat>
        <Usage label="CPU" resource="cpu" nodes={nodes} format={number} />
        <Usage label="Memory" resource="memory" nodes={nodes} format={bytes} />
      </div>
      <HealthCard health={useHealth(namespace)} />
      <TrafficCharts />
      <Card title="Applications" aside={<a href="#/apps">View all</a>}>
        <AppTable apps={apps} pageSize={6} />
      </Card>
      <div class="grid halves">
        <Card title="Nodes" aside={<a href="#/nodes">View all</a>}>
          <NodeTable nodes={nodes} brief />
        </Card>
        <MemberCard brief />
      </div>
      <Events namespace={namespace} />
    </>
  );
}
