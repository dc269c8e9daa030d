// The list of applications.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { useApps, useNetwork } from "../api/apps";
import type { Listed } from "../api/poll";
import { useSession } from "../api/session";
import { type App, kindName } from "../model/apps";
import { latency, number, percent } from "../model/format";
import { keyOf, type Totals, totals } from "../model/traffic";
import { type Network, urlsOf } from "../model/urls";
import { Badge, Empty, ExternalLink, Filter, Header } from "../ui/parts";
import { hrefOf } from "../ui/route";
import { Table } from "../ui/table";

export function AppTable({
  apps,
  network,
  filter,
  pageSize,
}: {
  apps: Listed<App>;
  network?: Network;
  filter?: string;
  pageSize?: number;
}): VNode {
  const { namespace, traffic, openDeploy } = useSession();
  const metric = (show: (now: Totals) => string) => (app: App) => {
    const now = totals(traffic.history.at(-1), app.workloads);
    return now.requestsPerSecond ? show(now) : <span class="muted">–</span>;
  };
  return (
    <Table
      list={apps}
      id={keyOf}
      filter={filter}
      pageSize={pageSize}
      empty={
        <Empty title="No applications">
          <p>Drop a .wasm file on this page to run it.</p>
          <button onClick={openDeploy}>Choose a file</button>
        </Empty>
      }
      columns={{
        Name: (app) => <a href={hrefOf(app)}>{app.name}</a>,
        Status: (app) => <Badge {...app.status} />,
        Namespace: !namespace && ((app) => app.namespace),
        Kind: (app) => (app.spinApp ? "SpinApp" : kindName(app.kind)),
        Replicas: (app) => (app.cron ? <code>{app.cron.schedule}</code> : `${number(app.ready)} / ${number(app.desired)}`),
        "Requests/s": metric((now) => number(now.requestsPerSecond)),
        Errors: metric((now) => percent(now.errorsPerSecond, now.requestsPerSecond)),
        p95: metric((now) => latency(now.p95)),
        URL:
          !!network &&
          ((app) =>
            urlsOf(app, network)
              .slice(0, 1)
              .map((url) => <ExternalLink url={url} />)),
      }}
    />
  );
}

export function AppsPage(): VNode {
  const { namespace } = useSession();
  const [filter, setFilter] = useState("");
  return (
    <>
      <Header title="Applications">
        <Filter value={filter} onChange={setFilter} />
      </Header>
      <div class="card">
        <AppTable apps={useApps(namespace)} network={useNetwork(namespace)} filter={filter} />
      </div>
    </>
  );
}
