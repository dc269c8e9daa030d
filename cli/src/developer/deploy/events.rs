//! The Broker, Triggers and PingSources that `[events]` of `euston.toml` declares. The pod template lists the latter two, and a
//! controller writes them as the rollout proceeds.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use euston_api::release::{DECLARED, Declaration, EVENTS, Kind, annotate};
use euston_builder::project::{NAME_LABEL, selector};
use euston_knative::eventing::{self, DRAINING, HELD, Spec};
use serde_json::{Value, json};

use super::event_warnings::{self, has};
use super::json::{items, text};
use super::plan::Plan;
use super::settings::Settings;
use super::target::Target;
use super::workload::Workload;

const READY_WAIT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);

pub(super) fn declarations(plan: &Plan, settings: &Settings) -> Vec<Declaration> {
    let Some(events) = &plan.events else {
        return Vec::new();
    };
    let declare = |kind: Kind, name: &str, path: &Option<String>, mut spec: Value| {
        let annotations = match kind {
            Kind::Trigger => &settings.subscription_annotations,
            Kind::PingSource => &settings.schedule_annotations,
        };
        remove_nulls(&mut spec);
        Declaration {
            kind,
            name: format!("{}-{name}", plan.name),
            path: path.clone(),
            annotations: annotations.get(name).cloned().unwrap_or_default(),
            spec,
        }
    };
    let subscriptions = events.subscriptions.iter().map(|one| {
        let has_filter = one.type_.is_some() || one.source.is_some();
        let filter =
            has_filter.then(|| json!({"attributes": {"type": one.type_, "source": one.source}}));
        let spec = json!({"broker": events.broker, "filter": filter});
        declare(Kind::Trigger, &one.name, &one.path, spec)
    });
    let schedules = events.schedules.iter().map(|one| {
        let content_type = one.data.as_ref().map(|data| match serde_json::from_str::<Value>(data) {
            Ok(_) => "application/json",
            Err(_) => "text/plain",
        });
        let spec = json!({"schedule": one.schedule, "timezone": one.timezone, "contentType": content_type, "data": one.data});
        declare(Kind::PingSource, &one.name, &one.path, spec)
    });
    subscriptions.chain(schedules).collect()
}

/// The Broker is first. It has no label, because applications share it.
pub(super) fn manifests(plan: &Plan, settings: &Settings) -> Vec<Value> {
    let Some(events) = &plan.events else {
        return Vec::new();
    };
    let mut objects = vec![
        json!({"apiVersion": "eventing.knative.dev/v1", "kind": "Broker", "metadata": {"name": events.broker}}),
    ];
    for declared in declarations(plan, settings) {
        let mut object = Value::Null;
        declared.write(&plan.name, &mut object);
        // Without the record, the controller leaves it alone until its release arrives.
        object["metadata"]["annotations"] =
            json!(Some(&declared.annotations).filter(|all| !all.is_empty()));
        objects.push(object);
    }
    for object in &mut objects {
        object["metadata"]["namespace"] = json!(settings.namespace);
        remove_nulls(object);
    }
    objects
}

fn remove_nulls(value: &mut Value) {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
        fields.values_mut().for_each(remove_nulls);
    }
}

fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

/// The annotation of a Deployment's or ReplicaSet's template.
fn listed(workload: &Value) -> Option<&str> {
    workload["spec"]["template"]["metadata"]["annotations"][EVENTS].as_str()
}

async fn own_objects(target: &Target, application: &str) -> anyhow::Result<Vec<(Kind, Value)>> {
    let mut own = Vec::new();
    for kind in Kind::ALL {
        let all = target.list_optional(kind.name()).await?.into_iter();
        own.extend(
            all.filter(|one| one["metadata"]["labels"][NAME_LABEL] == application)
                .map(|one| (kind, one)),
        );
    }
    Ok(own)
}

fn is_among(wanted: &[Declaration], kind: Kind, object: &Value) -> bool {
    wanted
        .iter()
        .any(|one| one.kind == kind && one.name == name(object))
}

/// What a deployment changes.
pub(super) struct Changes {
    /// If it is missing.
    broker: Option<Value>,
    wanted: Vec<Declaration>,
    live: Vec<(Kind, Value)>,
}

impl Changes {
    /// Has the server validate each object. `None` without a project, or if the application has never had events.
    pub(super) async fn prepare(
        target: &Target,
        plan: &Plan,
        settings: &Settings,
        previous: &Value,
        warnings: &mut Vec<String>,
    ) -> anyhow::Result<Option<Self>> {
        if settings.project.is_none() {
            return Ok(None);
        }
        if plan.events.is_some() {
            let listed = target.list("Broker", "").await;
            listed.context("[events] needs a cluster that has Brokers, and rights on them")?;
        }
        let mut broker = None;
        for object in manifests(plan, settings) {
            let (kind, name) = (text(&object["kind"]), name(&object));
            let live = target.get(kind, name).await?;
            if !live.is_null() {
                if kind == "Broker" {
                    continue;
                }
                ensure!(
                    live["metadata"]["labels"][NAME_LABEL] == plan.name,
                    "{kind} {name} exists and belongs to another application; delete it or choose another name"
                );
                ensure!(
                    live["spec"]["broker"] == object["spec"]["broker"],
                    "Trigger {name} cannot move to another Broker; give the subscription another name"
                );
                if live["spec"]["filter"]["attributes"] != object["spec"]["filter"]["attributes"] {
                    warnings.push(format!(
                        "{kind} {name} changes its filter but keeps one backlog: the new handler gets the events that wait \
                         in it. A subscription with another name keeps them apart"
                    ));
                }
            }
            target.apply(&object, true).await?;
            if kind == "PingSource" {
                let (_, report) = Spec::read(eventing::Kind::PingSource, &object);
                warnings.extend(
                    report
                        .warnings
                        .iter()
                        .map(|why| format!("{kind} {name}: {why}")),
                );
            } else if kind == "Broker" {
                broker = Some(object);
            }
        }
        let (wanted, live) = (
            declarations(plan, settings),
            own_objects(target, &plan.name).await?,
        );
        let has_events = plan.events.is_some() || !live.is_empty() || listed(previous).is_some();
        Ok(has_events.then_some(Self {
            broker,
            wanted,
            live,
        }))
    }

    /// The paths that only removed subscriptions and schedules deliver to. Their counts lag, so empty ones are included.
    pub(super) fn draining_paths(&self) -> BTreeSet<String> {
        let path = |one: &Declaration| one.path.as_deref().unwrap_or("/").to_owned();
        let is_new = |it: &Declaration| {
            !self.live.iter().any(|(kind, one)| {
                *kind == it.kind && name(one) == it.name && !has(one, DRAINING) && !has(one, HELD)
            })
        };
        let is_taken_over = |old: &Declaration| {
            self.wanted
                .iter()
                .any(|it| path(it) == path(old) || it.spec == old.spec && is_new(it))
        };
        self.live
            .iter()
            .filter(|(kind, one)| !is_among(&self.wanted, *kind, one) && !has(one, HELD))
            .map(|(kind, one)| Declaration::of(*kind, one))
            .filter(|old| !is_taken_over(old))
            .map(|old| path(&old))
            .collect()
    }

    pub(super) async fn create_broker(&self, target: &Target) -> anyhow::Result<()> {
        if let Some(broker) = &self.broker {
            target.apply(broker, false).await?;
        }
        Ok(())
    }

    /// Creates the Broker. Earlier releases that list no subscriptions get the present ones, for a rollback.
    pub(super) async fn begin(
        &self,
        target: &Target,
        plan: &Plan,
        previous: &Value,
    ) -> anyhow::Result<()> {
        self.create_broker(target).await?;
        if !previous.is_null() && listed(previous).is_none() {
            let active = self
                .live
                .iter()
                .filter(|(_, one)| !has(one, DRAINING) && !has(one, HELD));
            let present = json!(Vec::from_iter(
                active.map(|(kind, one)| Declaration::of(*kind, one))
            ));
            for set in target.list("ReplicaSet", &selector(&plan.name)).await? {
                if of_release(&set).is_none() {
                    set_annotation(target, "ReplicaSet", &set, EVENTS, &present.to_string())
                        .await?;
                }
            }
        }
        for (kind, object) in &self.live {
            if plan.workload == Workload::Job {
                set_annotation(target, kind.name(), object, DRAINING, "true").await?;
            } else if Declaration::recorded(object).is_none() {
                let declared = json!(Declaration::of(*kind, object)).to_string();
                set_annotation(target, kind.name(), object, DECLARED, &declared).await?;
            }
        }
        Ok(())
    }

    /// To be called after the rollout. Returns what is no longer declared.
    pub(super) async fn finish(
        &self,
        target: &Target,
        workload: &Value,
        warnings: &mut Vec<String>,
    ) -> anyhow::Result<Vec<String>> {
        let gone = self.live.iter().filter(|(kind, one)| {
            !is_among(&self.wanted, *kind, one) && !has(one, DRAINING) && !has(one, HELD)
        });
        let removed =
            Vec::from_iter(gone.map(|(kind, one)| format!("{} {}", kind.name(), name(one))));
        let remaining = wait(target, name(workload), listed(workload), &self.wanted).await?;
        for what in &removed {
            if !remaining
                .iter()
                .any(|one| one.starts_with(&format!("{what} ")))
            {
                warnings.push(format!("removed the {what}"));
            }
        }
        warnings.extend(remaining);
        Ok(removed)
    }
}

async fn set_annotation(
    target: &Target,
    kind: &str,
    object: &Value,
    key: &str,
    value: &str,
) -> anyhow::Result<()> {
    let mut patch = json!({"kind": kind, "metadata": {"name": name(object)}});
    annotate(&mut patch, key, Some(value));
    target.merge(&patch, false).await.map(drop)
}

fn of_release(set: &Value) -> Option<Vec<Declaration>> {
    Declaration::parse_all(listed(set).or(set["metadata"]["annotations"][EVENTS].as_str())?).ok()
}

/// Waits for the subscriptions of the ReplicaSet that a rollback has returned to, and returns warnings.
pub(crate) async fn wait_for_release(
    target: &Target,
    application: &str,
    set: &Value,
) -> anyhow::Result<Vec<String>> {
    let triggers = async || target.list("Trigger", &selector(application)).await;
    match of_release(set) {
        // The controller needs no rights of the user's.
        Some(wanted) if triggers().await.is_ok() => {
            let mut warnings = wait(target, application, listed(set), &wanted).await?;
            let all = triggers().await?;
            let current = all
                .iter()
                .filter(|one| is_among(&wanted, Kind::Trigger, one));
            warnings.extend(current.filter_map(event_warnings::withheld));
            Ok(warnings)
        }
        _ => Ok(Vec::new()),
    }
}

/// Waits until the objects are ready, so that a Trigger gets the next event. `annotation` is that of the template.
async fn wait(
    target: &Target,
    application: &str,
    annotation: Option<&str>,
    wanted: &[Declaration],
) -> anyhow::Result<Vec<String>> {
    let (mut started, mut warnings) = (Instant::now(), Vec::new());
    let live = loop {
        let live = own_objects(target, application).await?;
        let collecting = Vec::from_iter(
            live.iter()
                .map(|(_, one)| one)
                .filter(|one| !has(one, DRAINING)),
        );
        let is_final = |one: &&Value| {
            !has(one, HELD) && Declaration::recorded(one).is_some_and(|it| wanted.contains(&it))
        };
        if (collecting.len() == wanted.len() && collecting.iter().all(is_final))
            || started.elapsed() > READY_WAIT
        {
            break live;
        }
        tokio::time::sleep(POLL).await;
    };
    ensure!(
        listed(&target.get("Deployment", application).await?) == annotation,
        "{application} was changed after its rollout; see `euston app status {application}`"
    );
    started = Instant::now();
    for declared in wanted {
        let (kind, name) = (declared.kind.name(), &declared.name);
        // This undoes changes by kubectl, and stands in for the controller that earlier servers lack.
        let write = |object: &mut Value| {
            declared.write(application, object);
            Ok(())
        };
        target.upsert(kind, name, write).await?;
        while let Some(why) = why_not_ready(&target.get(kind, name).await?) {
            if started.elapsed() > READY_WAIT {
                warnings.push(format!("{kind} {name} is not ready: {why}"));
                break;
            }
            tokio::time::sleep(POLL).await;
        }
    }
    for (kind, object) in &live {
        let why = match is_among(wanted, *kind, object) {
            true => event_warnings::paused(kind.name(), object),
            false => event_warnings::remaining(kind.name(), object),
        };
        warnings.extend(why.map(|why| format!("{} {} {why}", kind.name(), name(object))));
    }
    Ok(warnings)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_removed_subscription_drains_to_its_old_path() {
        let declare = |(name, filter): (&str, &str)| -> Declaration {
            let fields = json!({"kind": "Trigger", "name": name, "path": format!("/{name}"), "spec": {"filter": filter}});
            serde_json::from_value(fields).unwrap()
        };
        let live = [("kept", "x"), ("removed", "x"), ("old", "y")].map(|one| {
            let mut object = Value::Null;
            declare(one).write("shop", &mut object);
            (Kind::Trigger, object)
        });
        let changes = Changes {
            broker: None,
            wanted: [("kept", "x"), ("new", "y")].map(declare).into(),
            live: live.into(),
        };
        assert_eq!(Vec::from_iter(changes.draining_paths()), ["/removed"]);
    }
}
