//! The subscriptions and schedules during a deployment. The pod template lists them, and a controller writes them as the rollout proceeds.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use euston_api::release::{Declaration, Kind};
use euston_builder::project::{NAME_LABEL, selector};
use euston_knative::eventing::{self, DRAINING, HELD, Spec};
use serde_json::Value;

use crate::developer::deploy::cluster::Target;
use crate::developer::deploy::cluster::json::{items, text};
use crate::developer::deploy::compat;
use crate::developer::deploy::plan::Plan;
use crate::developer::deploy::plan::declarations::{self, listed, manifests, of_release};
use crate::developer::deploy::plan::event_warnings::{self, has};
use crate::developer::deploy::plan::workload::Workload;
use crate::developer::deploy::settings::Settings;

const READY_WAIT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);

fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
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
pub(crate) struct Changes {
    /// If it is missing.
    broker: Option<Value>,
    wanted: Vec<Declaration>,
    live: Vec<(Kind, Value)>,
}

impl Changes {
    /// Has the server validate each object. `None` without a project, or if the application has never had events.
    pub(crate) async fn prepare(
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
            declarations::of(plan, settings),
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
    pub(crate) fn draining_paths(&self) -> BTreeSet<String> {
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

    pub(crate) async fn create_broker(&self, target: &Target) -> anyhow::Result<()> {
        if let Some(broker) = &self.broker {
            target.apply(broker, false).await?;
        }
        Ok(())
    }

    /// Creates the Broker. A Job has no controller that would drain the subscriptions.
    pub(crate) async fn begin(
        &self,
        target: &Target,
        plan: &Plan,
        previous: &Value,
    ) -> anyhow::Result<()> {
        self.create_broker(target).await?;
        compat::events::list_in_releases(target, &plan.name, previous, &self.live).await?;
        for (kind, object) in &self.live {
            match plan.workload {
                Workload::Job => {
                    target
                        .annotate(kind.name(), name(object), DRAINING, Some("true"))
                        .await?
                }
                _ => compat::events::record(target, *kind, object).await?,
            }
        }
        Ok(())
    }

    /// To be called after the rollout. Returns what is no longer declared.
    pub(crate) async fn finish(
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
    use serde_json::json;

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
