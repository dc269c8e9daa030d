// Replicated SQLite databases and blob stores.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { type Listed, useList } from "../api/poll";
import { useSession } from "../api/session";
import type { Database } from "../api/types";
import { type App, usesDatabase } from "../model/apps";
import { age, bytes } from "../model/format";
import { databaseStatus } from "../model/status";
import { Badge, Card, Empty, Filter, Header } from "../ui/parts";
import { Table } from "../ui/table";

function DatabaseTable({ list, filter }: { list: Listed<Database>; filter?: string }): VNode {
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
      <DatabaseTable list={{ ...list, data }} />
    </Card>
  );
}

export function DatabasesPage(): VNode {
  const [filter, setFilter] = useState("");
  return (
    <>
      <Header title="Databases">
        <Filter value={filter} onChange={setFilter} />
      </Header>
      <div class="card">
        <DatabaseTable list={useList<Database>("Database", useSession().namespace)} filter={filter} />
      </div>
    </>
  );
}
