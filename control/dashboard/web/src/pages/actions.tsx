// Changes to an application: scale, restart, roll back and delete.

import type { VNode } from "preact";
import { useState } from "preact/hooks";
import { get, patch, pathOf, send, withQuery } from "../api/client";
import { useList } from "../api/poll";
import type { Resource, SpinApp } from "../api/types";
import { type App, DEPLOY_LABEL, kindName, SCALE_TO_ZERO } from "../model/apps";
import { age, number, shortImage } from "../model/format";
import { type Revision, revisionsOf } from "../model/revisions";
import { Dialog } from "../ui/dialog";
import { Badge, Card, Empty, Meter } from "../ui/parts";
import { href } from "../ui/route";
import { Table } from "../ui/table";
import { CronActions } from "./cron";

const MIN_SCALE = "autoscaling.knative.dev/min-scale";
/** Longer than the server's limit. */
const DELETE_TIMEOUT_MS = 190_000;
const NEW_REVISION = "This creates a revision. It receives requests unless traffic is pinned to an earlier one.";

function annotateTemplate(app: App, key: string, value: string): Promise<void> {
  // Knative rejects a changed template that keeps the name of its revision.
  const metadata = { annotations: { [key]: value }, name: app.knative && null };
  return patch(pathOf(app.kind, app.namespace, app.name), { type: "merge", body: { spec: { template: { metadata } } } });
}

function Scale({ app, onClose }: { app: App; onClose: () => void }): VNode {
  const [initial] = useState(app.knative ? (app.template.metadata?.annotations?.[MIN_SCALE] ?? "0") : String(app.desired));
  const run = async (form: FormData): Promise<void> => {
    const replicas = Number(form.get("replicas"));
    if (app.knative) return annotateTemplate(app, MIN_SCALE, String(replicas));
    // A SpinApp sets the count of its Deployment, unless it leaves that to an autoscaler.
    const owner = app.spinApp && pathOf("SpinApp", app.namespace, app.spinApp);
    const path =
      owner && !(await get<SpinApp>(owner)).spec.enableAutoscaling ? owner : `${pathOf(app.kind, app.namespace, app.name)}/scale`;
    return patch(path, { type: "merge", body: { spec: { replicas } } });
  };
  return (
    <Dialog title={`Scale ${app.name}`} verb="Scale" run={run} onClose={onClose}>
      <label>
        {app.knative ? "Minimum replicas" : "Replicas"}
        <input name="replicas" type="number" min={0} required defaultValue={initial} />
      </label>
      {app.knative && <p>{NEW_REVISION}</p>}
      {app.object.metadata.annotations?.[SCALE_TO_ZERO] && <p>This application scales with its requests, so the count may change again.</p>}
    </Dialog>
  );
}

function Delete({ app, onClose }: { app: App; onClose: () => void }): VNode {
  const { namespace, name, spinApp } = app;
  const deployed = app.object.metadata.labels?.[DEPLOY_LABEL] === name && !app.object.metadata.ownerReferences?.length;
  const run = async (): Promise<void> => {
    const signal = AbortSignal.timeout(DELETE_TIMEOUT_MS);
    const path = spinApp ? pathOf("SpinApp", namespace, spinApp) : pathOf(app.kind, namespace, name);
    if (deployed) await send(withQuery("/dashboard/delete", { namespace, name: `${app.kind}/${name}` }), { method: "POST", signal });
    else await send(withQuery(path, { propagationPolicy: "Background" }), { method: "DELETE", signal });
    location.hash = href("apps");
  };
  return (
    <Dialog title={`Delete ${name}`} verb="Delete" danger run={run} onClose={onClose}>
      <p>
        This deletes the {spinApp ? "SpinApp" : kindName(app.kind)} in the namespace <b>{namespace}</b> and its pods
        {deployed && ", with the Service, Ingress, Secrets and image that were deployed for it"}. Databases, buckets and volumes are kept.
      </p>
    </Dialog>
  );
}

export function Actions({ app }: { app: App }): VNode {
  const [open, setOpen] = useState<"scale" | "restart" | "delete">();
  const onClose = (): void => setOpen(undefined);
  const restart = (): Promise<void> => annotateTemplate(app, "kubectl.kubernetes.io/restartedAt", new Date().toISOString());
  const serves = app.kind !== "Job" && !app.cron;
  return (
    <>
      {serves && app.kind !== "DaemonSet" && <button onClick={() => setOpen("scale")}>Scale</button>}
      {serves && (
        <button disabled={app.paused} onClick={() => setOpen("restart")}>
          Restart
        </button>
      )}
      {app.cron && <CronActions app={app} />}
      <button class="bad" onClick={() => setOpen("delete")}>
        Delete
      </button>
      {open === "delete" && <Delete app={app} onClose={onClose} />}
      {open === "scale" && <Scale app={app} onClose={onClose} />}
      {open === "restart" && (
        <Dialog title={`Restart ${app.name}`} verb="Restart" run={restart} onClose={onClose}>
          <p>{app.knative ? NEW_REVISION : "The pods are replaced according to the update strategy."}</p>
        </Dialog>
      )}
    </>
  );
}

export function Revisions({ app }: { app: App }): VNode {
  const kind = app.knative ? "KnativeRevision" : app.kind === "Deployment" ? "ReplicaSet" : "ControllerRevision";
  const list = useList<Resource>(kind, app.namespace, { labelSelector: app.selector });
  const [target, setTarget] = useState<Revision>();
  const verb = app.knative ? "Route all traffic" : "Roll back";
  const counted = kind !== "ControllerRevision";
  return (
    <Card title="Revisions">
      <Table
        list={{ ...list, data: list.data && revisionsOf(app, list.data) }}
        id={(revision) => revision.name}
        pageSize={5}
        empty={<Empty title="No revisions" />}
        columns={{
          Revision: (revision) => <b>#{revision.number}</b>,
          Name: (revision) => revision.name,
          Image: (revision) => <code>{revision.containers.map(({ image }) => shortImage(image)).join(", ")}</code>,
          Pods: counted && ((revision) => revision.pods),
          [app.knative ? "Traffic" : "Share of pods"]:
            counted && (({ traffic = 0 }: Revision) => <Meter plain value={traffic} max={100} label={`${number(traffic)}%`} />),
          Age: (revision) => age(revision.created),
          Action: (revision) =>
            revision.current ? (
              <Badge label="Current" tone="good" />
            ) : (
              <button
                class="small"
                disabled={app.paused || !!app.spinApp}
                title={app.spinApp && "Change the SpinApp instead"}
                onClick={() => setTarget(revision)}
              >
                {verb}
              </button>
            ),
        }}
      />
      {target && (
        <Dialog
          title={`${verb} to revision ${target.number}`}
          verb={verb}
          run={() => patch(pathOf(app.kind, app.namespace, app.name), target.rollback)}
          onClose={() => setTarget(undefined)}
        >
          <p>
            {app.knative
              ? `This replaces the traffic split and the tags of ${app.name}.`
              : `${app.name} returns to the pod template of ${target.name}.`}
          </p>
        </Dialog>
      )}
    </Card>
  );
}
