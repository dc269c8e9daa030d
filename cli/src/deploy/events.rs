//! The Broker, Triggers and PingSources that `[events]` of `euston.toml` declares.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use euston_knative::eventing::{Delivery, Kind};
use serde_json::{Value, json};

use super::args::DeployArgs;
use super::json::{items, number, text};
use super::plan::Plan;
use super::target::Target;
use crate::project::NAME_LABEL;

const READY_WAIT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);

/// The Broker is first. It has no label, because applications share it.
pub(super) fn manifests(plan: &Plan, args: &DeployArgs) -> Vec<Value> {
    let Some(events) = &plan.events else {
        return Vec::new();
    };
    let object = |kind: Kind, name: &str, spec: Value| {
        let metadata = match kind {
            Kind::Broker => json!({"name": name, "namespace": args.namespace}),
            _ => json!({
                "name": format!("{}-{name}", plan.name), "namespace": args.namespace, "labels": {NAME_LABEL: plan.name},
            }),
        };
        let version = format!("{}/v1", kind.group());
        let mut object =
            json!({"apiVersion": version, "kind": kind.name(), "metadata": metadata, "spec": spec});
        remove_nulls(&mut object);
        object
    };
    let destination = |path: &Option<String>| json!({"ref": {"apiVersion": "v1", "kind": "Service", "name": plan.name}, "uri": path});
    let mut objects = vec![object(Kind::Broker, &events.broker, Value::Null)];
    for one in &events.subscriptions {
        let has_filter = one.type_.is_some() || one.source.is_some();
        let filter =
            has_filter.then(|| json!({"attributes": {"type": one.type_, "source": one.source}}));
        // Any option replaces all those of the Broker.
        let delivery = (one.retries.is_some() || one.timeout.is_some()).then(|| {
            let timeout = one
                .timeout
                .map(|limit| format!("PT{}S", limit.as_secs_f64()));
            json!({"retry": one.retries.unwrap_or(Delivery::default().retries), "timeout": timeout})
        });
        let spec = json!({"broker": events.broker, "filter": filter, "subscriber": destination(&one.path), "delivery": delivery});
        objects.push(object(Kind::Trigger, &one.name, spec));
    }
    for one in &events.schedules {
        let content_type =
            one.data
                .as_ref()
                .map(|data| match serde_json::from_str::<Value>(data) {
                    Ok(_) => "application/json",
                    Err(_) => "text/plain",
                });
        let spec = json!({
            "schedule": one.schedule, "timezone": one.timezone, "contentType": content_type, "data": one.data,
            "sink": destination(&one.path),
        });
        objects.push(object(Kind::PingSource, &one.name, spec));
    }
    objects
}

fn remove_nulls(value: &mut Value) {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
        fields.values_mut().for_each(remove_nulls);
    }
}

fn kind_and_name(object: &Value) -> (&str, &str) {
    (text(&object["kind"]), text(&object["metadata"]["name"]))
}

/// What a deployment writes and deletes.
#[derive(Default)]
pub(super) struct Changes {
    wanted: Vec<Value>,
    obsolete: Vec<(&'static str, Value)>,
}

impl Changes {
    /// Has the server validate each object. Without a project, the existing objects stay.
    pub(super) async fn prepare(
        target: &Target,
        plan: &Plan,
        args: &DeployArgs,
    ) -> anyhow::Result<Self> {
        let mut changes = Self::default();
        if args.project.is_none() {
            return Ok(changes);
        }
        let is_own = |object: &Value| object["metadata"]["labels"][NAME_LABEL] == plan.name;
        if plan.events.is_some() {
            let listed = target.list("Broker", "").await;
            listed.context("[events] needs a cluster that has Brokers, and rights on them")?;
        }
        for object in manifests(plan, args) {
            let (kind, name) = kind_and_name(&object);
            let live = target.get(kind, name).await?;
            if !live.is_null() {
                if kind == "Broker" {
                    continue;
                }
                ensure!(
                    is_own(&live),
                    "{kind} {name} exists and belongs to another application; delete it or choose another name"
                );
                ensure!(
                    live["spec"]["broker"] == object["spec"]["broker"],
                    "Trigger {name} cannot move to another Broker; delete it when its backlog is empty"
                );
            }
            target.apply(&object, true).await?;
            changes.wanted.push(object);
        }
        for kind in ["Trigger", "PingSource"] {
            for live in target.list_optional(kind).await? {
                let id = (kind, text(&live["metadata"]["name"]));
                if is_own(&live) && changes.wanted.iter().all(|one| kind_and_name(one) != id) {
                    changes.obsolete.push((kind, live));
                }
            }
        }
        Ok(changes)
    }

    pub(super) async fn write(&self, target: &Target) -> anyhow::Result<()> {
        for object in &self.wanted {
            target.apply(object, false).await?;
        }
        Ok(())
    }

    /// Deletes the objects that are no longer declared, and describes each.
    pub(super) async fn remove(&self, target: &Target) -> anyhow::Result<Vec<String>> {
        let mut removed = Vec::new();
        for (kind, object) in &self.obsolete {
            let (name, queue) = (
                text(&object["metadata"]["name"]),
                &object["status"]["queue"],
            );
            target.delete(kind, name).await?;
            removed.push(
                match number(&queue["backlog"]) + number(&queue["deadLetters"]) {
                    0 => format!("{kind} {name}"),
                    count => format!("{kind} {name} and its {count} undelivered events"),
                },
            );
        }
        Ok(removed)
    }

    /// Waits until the objects are ready, so that a Trigger gets the next event. Returns a warning for each that is not.
    pub(super) async fn wait(&self, target: &Target) -> anyhow::Result<Vec<String>> {
        let (started, mut warnings) = (Instant::now(), Vec::new());
        for (kind, name) in self.wanted.iter().map(kind_and_name) {
            while let Some(why) = why_not_ready(&target.get(kind, name).await?) {
                if started.elapsed() > READY_WAIT {
                    warnings.push(format!("{kind} {name} is not ready: {why}"));
                    break;
                }
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(warnings)
    }
}

fn why_not_ready(object: &Value) -> Option<&str> {
    let status = &object["status"];
    let ready = items(&status["conditions"])
        .iter()
        .find(|one| one["type"] == "Ready");
    match ready.filter(|_| status["observedGeneration"] == object["metadata"]["generation"]) {
        Some(ready) => (ready["status"] != "True").then(|| text(&ready["message"])),
        None => Some("it has no current status"),
    }
}
