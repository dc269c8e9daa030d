// Triggers and PingSources, with their backlogs.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { useList } from "../api/poll";
import { useSession } from "../api/session";
import type { Subscription } from "../api/types";
import { age, number } from "../model/format";
import { subscriptionStatus } from "../model/status";
import { Badge, Card, Empty, Filter, Header } from "../ui/parts";
import { Table } from "../ui/table";

const PURPOSES = {
  Trigger: "A Trigger delivers the events of a Broker to an application.",
  PingSource: "A PingSource sends an event on a schedule.",
};

function State({ item }: { item: Subscription }): VNode {
  const status = subscriptionStatus(item);
  return (
    <>
      <Badge {...status} />
      {status.detail && <div class="wrap muted">{status.detail}</div>}
    </>
  );
}

function Subscriptions({ kind, filter }: { kind: keyof typeof PURPOSES; filter: string }): VNode {
  const list = useList<Subscription>(kind, useSession().namespace);
  return (
    <Card title={`${kind}s`}>
      {list.error?.status === 404 ? (
        <Empty title={`This cluster does not support ${kind}s`} />
      ) : (
        <Table
          list={list}
          id={({ metadata }) => `${metadata.namespace}/${metadata.name}`}
          filter={filter}
          empty={<Empty title={`No ${kind}s`}>{PURPOSES[kind]}</Empty>}
          columns={{
            Name: ({ metadata, status }) => <b title={status?.subscriberUri ?? status?.sinkUri}>{metadata.name}</b>,
            Namespace: ({ metadata }) => metadata.namespace,
            Broker: kind === "Trigger" && (({ spec }) => spec?.broker),
            Schedule: kind === "PingSource" && (({ spec }) => <code>{spec?.schedule}</code>),
            Status: (item) => <State item={item} />,
            Backlog: ({ status }) => number(status?.queue?.backlog ?? 0),
            Oldest: ({ status }) => age(status?.queue?.oldestTime),
            Failures: ({ status }) => number(status?.queue?.failures ?? 0),
            "Dead letters": ({ status }) => number(status?.queue?.deadLetters ?? 0),
          }}
        />
      )}
    </Card>
  );
}

export function TriggersPage(): VNode {
  const [filter, setFilter] = useState("");
  return (
    <>
      <Header title="Triggers">
        <Filter value={filter} onChange={setFilter} />
      </Header>
      <Subscriptions kind="Trigger" filter={filter} />
      <Subscriptions kind="PingSource" filter={filter} />
    </>
  );
}
