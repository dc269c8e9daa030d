// Replicated SQLite databases and blob stores.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { useList } from "../api/poll";
import { useSession } from "../api/session";
import type { Database } from "../api/types";
import { age, bytes } from "../model/format";
import { databaseStatus } from "../model/status";
import { Badge, Empty, Filter, Header } from "../ui/parts";
import { Table } from "../ui/table";

export function DatabasesPage(): VNode {
  const [filter, setFilter] = useState("");
  return (
    <>
      <Header title="Databases">
        <Filter value={filter} onChange={setFilter} />
      </Header>
      <div class="card">
        <Table
          list={useList<Database>("Database", useSession().namespace)}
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
      </div>
    </>
  );
}
