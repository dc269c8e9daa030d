// The machines of the cluster: Raft members and nodes.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { type Listed, useList, usePoll } from "../api/poll";
import type { Members, Node, NodeMetrics, ServerHealth } from "../api/types";
import { age, bytes, number, percent, quantity } from "../model/format";
import { nodeStatus } from "../model/status";
import { Badge, Card, Empty, Filter, Header, Meter, Notice } from "../ui/parts";
import { Table } from "../ui/table";

export interface Nodes extends Listed<Node> {
  usage: Map<string, NodeMetrics["usage"]>;
}

/** Nodes with a problem come first. */
export function useNodes(): Nodes {
  const list = useList<Node>("Node");
  const metrics = useList<NodeMetrics>("NodeMetrics").data ?? [];
  const rank = (node: Node): number => ["bad", "warn", "good"].indexOf(nodeStatus(node).tone);
  return {
    ...list,
    data: list.data?.toSorted((a, b) => rank(a) - rank(b)),
    usage: new Map(metrics.map((item) => [item.metadata.name, item.usage])),
  };
}

export function NodeTable({ nodes, filter, brief }: { nodes: Nodes; filter?: string; brief?: boolean }): VNode {
  const meter = (resource: string, format: (value: number) => string) => (node: Node) => {
    const usage = nodes.usage.get(node.metadata.name);
    const [value, max] = [quantity(usage?.[resource]), quantity(node.status?.allocatable?.[resource])];
    return usage ? <Meter value={value} max={max} label={brief ? percent(value, max) : `${format(value)} of ${format(max)}`} /> : "–";
  };
  return (
    <Table
      list={nodes}
      id={(node) => node.metadata.name}
      filter={filter}
      pageSize={brief ? 5 : 50}
      empty={<Empty title="No nodes">Add one with euston agent.</Empty>}
      columns={{
        Name: (node) => <b>{node.metadata.name}</b>,
        Status: (node) => <Badge {...nodeStatus(node)} />,
        CPU: meter("cpu", number),
        Memory: meter("memory", bytes),
        Address: !brief && ((node) => node.status?.addresses?.[0]?.address),
        Version: !brief && ((node) => node.status?.nodeInfo?.kubeletVersion),
        Age: !brief && ((node) => age(node.metadata.creationTimestamp)),
      }}
    />
  );
}

export function MemberCard({ brief }: { brief?: boolean }): VNode {
  const { data, error } = usePoll<Members>("/euston/v1/members");
  const servers = usePoll<ServerHealth[]>(data && "/euston/v1/status/servers").data;
  const members = data?.members.map((member) => {
    const server = servers?.find(({ id }) => id === member.id);
    return { ...member, health: server?.health ?? member.health, dataLog: server?.dataLog };
  });
  return (
    <Card title="Raft members">
      {data?.quorum === false && <Notice title="No quorum">This is the last state known to the server that responded.</Notice>}
      {error?.status === 404 ? (
        <Empty title="Single process">This cluster was not started with euston server, so it has no members.</Empty>
      ) : error?.status === 401 && error.reason !== "InvalidToken" ? (
        <Empty title="Forbidden">Only an administrator with a client certificate can list the members.</Empty>
      ) : (
        <Table
          list={{ data: members, error }}
          id={(member) => member.id}
          empty={<Empty title="No members" />}
          columns={{
            Name: (member) => <b>{member.name || "(not started)"}</b>,
            Role: ({ id, learner }) => (id === data?.leader ? "Leader" : learner ? "Learner" : data?.leader ? "Follower" : "Voter"),
            Health: ({ health }) => <Badge label={health ?? "unknown"} tone={!health ? "idle" : health === "healthy" ? "good" : "bad"} />,
            Lag: (member) => member.lag ?? "–",
            "Data log": !brief && ((member) => member.dataLog?.state ?? "–"),
            API: !brief && ((member) => member.clientUrls.join(", ")),
            Version: !brief && ((member) => member.version),
          }}
        />
      )}
    </Card>
  );
}

export function NodesPage(): VNode {
  const [filter, setFilter] = useState("");
  return (
    <>
      <Header title="Nodes" />
      <MemberCard />
      <Card title="Nodes" aside={<Filter value={filter} onChange={setFilter} />}>
        <NodeTable nodes={useNodes()} filter={filter} />
      </Card>
    </>
  );
}
