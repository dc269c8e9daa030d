// The report of `euston status`. The server makes all decisions.

import type { VNode } from "preact";
import { withQuery } from "../api/client";
import { type Loaded, usePoll } from "../api/poll";
import type { Count, HealthReport, Problem, RaftGroup } from "../api/types";
import { age, number } from "../model/format";
import { Badge, Card, Facts, Missing } from "./parts";
import { Table } from "./table";

/** Each report queries every machine. */
const INTERVAL_MS = 5000;

/** `application` is `KIND/NAME`. */
export function useHealth(namespace: string, application?: string): Loaded<HealthReport> {
  return usePoll(withQuery("/euston/v1/status", { namespace, application }), { intervalMinMs: INTERVAL_MS });
}

export function ProblemTable({ problems }: { problems: Problem[] }): VNode {
  return (
    <Table
      list={{ data: problems }}
      id={(problem) => String(problems.indexOf(problem))}
      pageSize={5}
      empty={<></>}
      columns={{
        Problem: ({ reason, severity }) => <Badge label={reason} tone={severity === "failure" ? "bad" : "warn"} />,
        Object: ({ kind, namespace, name }) => `${kind} ${namespace && `${namespace}/`}${name}`,
        "Cause and remedy": ({ message, remedy }) => (
          <div class="wrap">
            {message}
            <span class="detail">{remedy.split("`").map((part, index) => (index % 2 ? <code>{part}</code> : part))}</span>
          </div>
        ),
      }}
    />
  );
}

function group({ current, voters, quorum, tolerates }: RaftGroup): string {
  return `${current} of ${voters} voters current, ${quorum ? `${tolerates || "none"} may fail` : "no quorum"}`;
}

function count({ total, failing }: Count): string {
  return failing ? `${number(failing)} of ${number(total)} failing` : number(total);
}

export function HealthCard({ health: { data, error } }: { health: Loaded<HealthReport> }): VNode | null {
  // An earlier release.
  if (error?.status === 404) return null;
  const cluster = data?.cluster;
  const verdict = data?.problems.length ? "No failures" : "Nothing is broken";
  const badge = data && !error && <Badge label={data.healthy ? verdict : "Failing"} tone={data.healthy ? "good" : "bad"} />;
  return (
    <Card title="Health" aside={badge}>
      {data ? (
        <>
          <div class="columns">
            {cluster && (
              <Facts
                facts={{
                  Store: group(cluster.store),
                  "Data log": cluster.dataLog ? group(cluster.dataLog) : "Not in use",
                  "Last backup": cluster.lastBackup ? `${age(cluster.lastBackup)} ago` : "None by a schedule",
                }}
              />
            )}
            <Facts
              facts={{
                Workloads: count(data.counts.applications),
                Databases: count(data.counts.databases),
                Triggers: count(data.counts.triggers),
              }}
            />
          </div>
          <ProblemTable problems={data.problems} />
        </>
      ) : (
        <Missing error={error} />
      )}
    </Card>
  );
}
