// One application.

import type { VNode } from "preact";
import { useNetwork } from "../api/apps";
import { pathOf } from "../api/client";
import { useList, usePoll } from "../api/poll";
import { useSession } from "../api/session";
import type { CronJob, KnativeService, Pod, Workload } from "../api/types";
import { type App, type AppKind, kindName, KNATIVE_SERVICE, ofCronJob, ofKnative, ofWorkload, SCALE_TO_ZERO } from "../model/apps";
import { age, number, percent, shortImage } from "../model/format";
import { withErrors } from "../model/health";
import { podProblems, podStatus } from "../model/status";
import { totals } from "../model/traffic";
import { type Split, splitsOf, urlsOf } from "../model/urls";
import { TrafficCharts } from "../ui/charts";
import { Events } from "../ui/events";
import { ProblemTable, useHealth } from "../ui/health";
import { Card, ExternalLink, Facts, Header, Meter, Missing, Notice, Tabs, Yaml } from "../ui/parts";
import { href } from "../ui/route";
import { Actions, Revisions } from "./actions";
import { Runs } from "./cron";
import { AppDatabases } from "./databases";
import { AppLogs } from "./logs";
import { PodTable } from "./pods";
import { Variables } from "./variables";

function SplitCard({ service, targets }: Split): VNode {
  const sum = targets.reduce((total, { weight }) => total + weight, 0);
  const meters = targets.map(({ service, weight }) => [service, <Meter plain value={weight} max={sum} label={percent(weight, sum)} />]);
  return (
    <Card title={`Traffic split of the Service ${service}`}>
      <Facts facts={Object.fromEntries(meters)} />
    </Card>
  );
}

function Images({ app }: { app: App }): VNode {
  return <code>{app.template.spec.containers.map(({ image }) => shortImage(image)).join(", ")}</code>;
}

function CronSummary({ app, cron }: { app: App; cron: NonNullable<App["cron"]> }): VNode {
  return (
    <>
      <div class="card">
        <Facts
          facts={{
            Schedule: <code>{`${cron.schedule} ${cron.timeZone ?? ""}`}</code>,
            Image: <Images app={app} />,
            Age: age(app.object.metadata.creationTimestamp),
          }}
        />
      </div>
      <Runs jobs={cron.jobs} />
    </>
  );
}

function Summary({ app }: { app: App }): VNode {
  const network = useNetwork(app.namespace);
  const pods = useList<Pod>("Pod", app.namespace, { labelSelector: app.selector }, 100);
  const now = totals(useSession().traffic.history.at(-1), app.workloads);
  const urls = urlsOf(app, network);
  const { annotations, creationTimestamp, ownerReferences } = app.object.metadata;
  const owner = ownerReferences?.find((reference) => reference.controller);
  const failing = pods.data?.find((pod) => podStatus(pod).tone === "bad") ?? pods.data?.find((pod) => !pod.spec.nodeName);
  const [problem] = failing ? podProblems(failing) : [];
  const health = useHealth(app.namespace, app.workloads.map(({ kind, name }) => `${kind}/${name}`).join() || app.name).data;
  const idle = annotations?.[SCALE_TO_ZERO];
  return (
    <>
      {app.paused && (
        <Notice tone="warn" title="The rollout is paused">
          Resume it with kubectl rollout resume to restart or roll back.
        </Notice>
      )}
      {failing && problem && (
        <Notice title={problem.title}>
          {problem.detail} <a href={href("pods", app.namespace, failing.metadata.name)}>View the pod</a>
        </Notice>
      )}
      {health?.problems[0] && (
        <Card title="Problems">
          <ProblemTable problems={health.problems} />
        </Card>
      )}
      <div class="card columns">
        <Facts
          facts={{
            Replicas: `${number(app.ready)} of ${number(app.desired)} ${app.kind === "Job" ? "completed" : "ready"}${idle ? `; scales to zero after ${idle}` : ""}`,
            URL: urls.length ? urls.map((url) => <ExternalLink url={url} />) : "Not exposed outside the cluster",
            Image: <Images app={app} />,
            ...(owner && { "Managed by": `${owner.kind} ${owner.name}` }),
          }}
        />
        <Facts
          facts={{
            Age: age(creationTimestamp),
            Queued: `${number(now.queued)} requests`,
            Recently: `${number(now.coldStarts)} cold starts, ${number(now.traps)} traps`,
          }}
        />
      </div>
      <AppDatabases app={app} />
      <TrafficCharts workloads={app.workloads} />
      {splitsOf(app, network).map((split) => (
        <SplitCard {...split} />
      ))}
      {app.kind !== "Job" && <Revisions app={app} />}
      <Card title="Pods">
        <PodTable pods={pods} pageSize={10} />
      </Card>
    </>
  );
}

function appOf(kind: AppKind, object: Workload | KnativeService | CronJob, parts: Workload[]): App {
  if (kind === "KnativeService") return ofKnative(object as KnativeService, parts);
  return kind === "CronJob" ? ofCronJob(object as CronJob, parts) : ofWorkload(kind, object as Workload);
}

export function AppPage({ namespace, kind, name }: { namespace: string; kind: AppKind; name: string }): VNode {
  const { data, error } = usePoll<Workload | KnativeService | CronJob>(pathOf(kind, namespace, name));
  const knative = kind === "KnativeService";
  const partKind = knative ? "Deployment" : kind === "CronJob" ? "Job" : undefined;
  const parts = useList<Workload>(partKind, namespace, { labelSelector: knative && `${KNATIVE_SERVICE}=${name}` });
  const [app] = withErrors(data ? [appOf(kind, data, parts.data ?? [])] : [], useSession().traffic, Date.now() / 1000);
  const loading = !app || (partKind !== undefined && !parts.data && !parts.error);
  return (
    <>
      <Header
        title={name}
        status={loading ? undefined : app.status}
        context={[<a href="#/apps">Applications</a>, ` / ${namespace} / ${kindName(kind)}`]}
      >
        {app && <Actions app={app} />}
      </Header>
      {app?.problem && (
        <Notice tone={app.status.tone === "bad" ? "bad" : "warn"} title={app.status.label}>
          {app.problem}
        </Notice>
      )}
      {loading ? (
        <Missing error={error} />
      ) : (
        <Tabs
          tabs={{
            Summary: app.cron ? <CronSummary app={app} cron={app.cron} /> : <Summary app={app} />,
            Logs: <AppLogs app={app} />,
            Variables: <Variables app={app} />,
            Events: <Events namespace={namespace} uid={app.object.metadata.uid} />,
            YAML: <Yaml object={app.object} />,
          }}
        />
      )}
    </>
  );
}
