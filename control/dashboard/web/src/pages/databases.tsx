// Replicated SQLite databases and blob stores.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { type Listed, useList, usePoll } from "../api/poll";
import { useSession } from "../api/session";
import type { Database } from "../api/types";
import { type App, usesDatabase } from "../model/apps";
import { age, bytes } from "../model/format";
import { databaseStatus } from "../model/status";
import { Badge, Card, Empty, Filter, Header } from "../ui/parts";
import { Table } from "../ui/table";

const HISTORY_INTERVAL_MS = 5000;

interface History {
  namespace: string;
  name: string;
  since: string;
  exactSince?: string;
}

function DatabaseTable({ list, namespace, filter }: { list: Listed<Database>; namespace?: string; filter?: string }): VNode {
  const path = `/euston/v1/database-history${namespace ? `/${encodeURIComponent(namespace)}` : ""}`;
  const { data } = usePoll<{ histories: History[] }>(path, { intervalMinMs: HISTORY_INTERVAL_MS });
  const histories = new Map(data?.histories.map((one) => [`${one.namespace}/${one.name}`, one]));
  const history = ({ metadata }: Database): History | undefined => histories.get(`${metadata.namespace}/${metadata.name}`);
  return (
    <Table
      list={list}
      id={({ metadata }) => `${metadata.namespace}/${metadata.name}`}
      filter={filter}
      empty={<Empty title="No databases">A database appears when an application first opens it.</Empty>}
      columns={{
        Name: (database) => <b>{database.metadata.name}</b>,
        Namespace: (database) => database.metadata.namespace,
        Status: (database) => <Badge {...databaseStatus(database)} />,
        Type: (database) => database.spec.type,
        Size: (database) => bytes(database.status.size ?? 0),
        Owner: (database) => database.status.owner ?? "–",
        History: (database) => age(history(database)?.since),
        "Exact history": (database) => age(history(database)?.exactSince),
        Age: (database) => age(database.metadata.creationTimestamp),
      }}
    />
  );
}

export function AppDatabases({ app }: { app: App }): VNode | null {
  const list = useList<Database>("Database", app.namespace);
  const data = list.data?.filter(({ metadata }) => usesDatabase(app.template, metadata.name));
  if (!data?.length && !list.loadMore) return null;
  return (
    <Card title="Databases">
      <DatabaseTable list={{ ...list, data }} namespace={app.namespace} />
    </Card>
  );
}

export function DatabasesPage(): VNode {
  const [filter, setFilter] = useState("");
  const { namespace } = useSession();
  return (
    <>
      <Header title="Databases">
        <Filter value={filter} onChange={setFilter} />
      </Header>
      <div class="card">
        <DatabaseTable list={useList<Database>("Database", namespace)} namespace={namespace} filter={filter} />
      </div>
    </>
  );
}
