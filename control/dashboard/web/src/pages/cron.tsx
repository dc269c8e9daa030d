// The runs of a CronJob, and its actions.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { patch, pathOf, post } from "../api/client";
import type { App } from "../model/apps";
import { age } from "../model/format";
import { Dialog } from "../ui/dialog";
import { Badge, Card, Empty } from "../ui/parts";
import { hrefOf } from "../ui/route";
import { Table } from "../ui/table";

/** As `kubectl create job --from`. */
function runNow({ namespace, name, object, cron }: App): Promise<unknown> {
  const ownerReferences = [{ apiVersion: "batch/v1", kind: "CronJob", name, uid: object.metadata.uid, controller: true }];
  const { metadata: { labels, annotations } = {}, spec } = cron?.jobTemplate ?? {};
  const metadata = {
    generateName: `${name}-`,
    labels,
    annotations: { ...annotations, "cronjob.kubernetes.io/instantiate": "manual" },
    ownerReferences,
  };
  return post(pathOf("Job", namespace), { apiVersion: "batch/v1", kind: "Job", metadata, spec });
}

export function CronActions({ app }: { app: App }): VNode {
  const [open, setOpen] = useState<"Run now" | "Suspend" | "Resume">();
  const toggle = app.cron?.suspend ? "Resume" : "Suspend";
  const run = (): Promise<unknown> =>
    open === "Run now"
      ? runNow(app)
      : patch(pathOf("CronJob", app.namespace, app.name), { type: "merge", body: { spec: { suspend: open === "Suspend" } } });
  const effects = {
    "Run now": "This starts a Job, even if another one is running.",
    Suspend: "No more Jobs are scheduled. Running ones continue.",
    Resume: "A run that was missed may start immediately.",
  };
  return (
    <>
      <button onClick={() => setOpen("Run now")}>Run now</button>
      <button onClick={() => setOpen(toggle)}>{toggle}</button>
      {open && (
        <Dialog title={`${open}: ${app.name}`} verb={open} run={run} onClose={() => setOpen(undefined)}>
          <p>{effects[open]}</p>
        </Dialog>
      )}
    </>
  );
}

export function Runs({ jobs }: { jobs: App[] }): VNode {
  return (
    <Card title="Runs">
      <Table
        list={{ data: jobs }}
        id={(job) => job.name}
        pageSize={10}
        empty={<Empty title="No runs yet" />}
        columns={{
          Job: (job) => <a href={hrefOf(job)}>{job.name}</a>,
          Status: (job) => <Badge {...job.status} />,
          Age: (job) => age(job.object.metadata.creationTimestamp),
        }}
      />
    </Card>
  );
}
