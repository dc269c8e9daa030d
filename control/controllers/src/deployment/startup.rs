//! Tracks revisions that have had no available pod. Does no I/O.
//!
//! A rolling update keeps the old pods until new ones are available, but an idle Deployment has none to keep. Its new ReplicaSet
//! therefore names the last one that worked, which starts again if the new one does not.

use std::sync::Arc;
use std::time::Duration;

use euston_api::canary::Reason;
use euston_api::scaling::SCALE_TO_ZERO;
use euston_release::NEVER_READY;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use serde::{Deserialize, Serialize};

use super::check::{self, name};
use super::revision::{annotation, revision};
use super::rolling::{available, desired, size};
use super::status;

/// Annotation on a ReplicaSet until it has an available pod: its [`Startup`], in JSON.
pub(super) const ANNOTATION: &str = "euston.dev/startup";
/// Requests wait this long for a new revision, so that one that works gets the first of them.
const FALLBACK_DELAY: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Startup {
    /// The last ReplicaSet that worked.
    pub(super) fallback: Option<String>,
    /// Since when pods are wanted.
    since_millis: Option<i64>,
}

pub(super) fn load(rs: &ReplicaSet) -> Option<Startup> {
    serde_json::from_str(annotation(&rs.metadata, ANNOTATION)?).ok()
}

pub(super) fn store(rs: &mut ReplicaSet, startup: Option<&Startup>) {
    let value = startup.map(|startup| serde_json::json!(startup).to_string());
    annotate(rs, ANNOTATION, value);
}

fn annotate(rs: &mut ReplicaSet, key: &str, value: Option<String>) {
    if let Some(value) = value {
        let annotations = rs.metadata.annotations.get_or_insert_default();
        annotations.insert(key.to_owned(), value);
    } else if let Some(annotations) = &mut rs.metadata.annotations {
        annotations.remove(key);
    }
}

fn has_started(rs: &ReplicaSet) -> bool {
    size(rs) > 0 && available(rs) > 0
}

pub(super) fn clear_if_started(rs: &mut ReplicaSet) {
    if has_started(rs) {
        store(rs, None);
        annotate(rs, NEVER_READY, None);
    }
}

/// Marks the ReplicaSet that a new revision replaces, if it has not started. `progress` is the reason of `Progressing`.
pub(super) fn mark_replaced(old: &mut [ReplicaSet], progress: Option<&str>) {
    let is_unfinished = matches!(
        progress,
        Some(status::CREATED | status::UPDATED | status::TIMED_OUT)
    );
    if let Some(latest) = old.iter_mut().max_by_key(|rs| revision(&rs.metadata))
        && size(latest) > 0
        && available(latest) == 0
        && (is_unfinished || load(latest).is_some())
    {
        annotate(latest, NEVER_READY, Some("true".to_owned()));
    }
}

/// The record of a new revision; `None` unless the Deployment scales to zero.
pub(super) fn begin(
    deployment: &Deployment,
    old: &[ReplicaSet],
    now: Timestamp,
) -> Option<Startup> {
    let latest = old.iter().max_by_key(|rs| revision(&rs.metadata));
    // The new release may turn the scaling off.
    let was_idle = || annotation(&latest.filter(|rs| size(rs) == 0)?.metadata, SCALE_TO_ZERO);
    annotation(&deployment.metadata, SCALE_TO_ZERO).or_else(was_idle)?;
    let serving = check::stable(old).map(str::to_owned);
    let fallback = serving.or_else(|| last_working(latest?));
    let fallback = fallback.filter(|found| old.iter().any(|rs| name(rs) == found));
    // `euston deploy` would take a rollout that is scaled to zero for complete.
    let is_awaited = euston_release::application(&deployment.metadata).is_some();
    (fallback.is_some() || is_awaited).then(|| Startup {
        fallback,
        since_millis: (desired(deployment) > 0).then(|| now.as_millisecond()),
    })
}

fn last_working(latest: &ReplicaSet) -> Option<String> {
    match (load(latest), check::current(latest)) {
        (Some(startup), _) => startup.fallback,
        (_, Some(state)) if !state.reason.is_accepted() => Some(state.stable),
        _ if annotation(&latest.metadata, NEVER_READY).is_some() => None,
        _ => Some(name(latest).to_owned()),
    }
}

/// Updates the record. Returns the fallback and the time until it must run, unless no pod is wanted.
pub(super) fn evaluate(
    deployment: &Deployment,
    new: &mut ReplicaSet,
    now: Timestamp,
) -> Option<(String, Duration)> {
    let mut startup = load(new)?;
    let since = startup.since_millis.unwrap_or(now.as_millisecond());
    startup.since_millis = (desired(deployment) > 0).then_some(since);
    store(new, Some(&startup));
    let age = crate::clock::age_of_millis(startup.since_millis?, now);
    Some((startup.fallback?, FALLBACK_DELAY.saturating_sub(age)))
}

/// Whether the rollout still waits for its first pod. Scaling to zero would complete it, and apply the ports, domains and
/// subscriptions of a release that does not work. `newest` is the name of the current template's ReplicaSet.
pub(crate) fn awaits_first_pod(
    deployment: &Deployment,
    sets: &[Arc<ReplicaSet>],
    newest: Option<&str>,
) -> bool {
    let latest = sets.iter().max_by_key(|rs| revision(&rs.metadata));
    let Some(new) = latest.filter(|rs| Some(name(rs)) == newest) else {
        // The rollout is about to begin.
        return deployment.spec.paused != Some(true);
    };
    check::current(new).is_none_or(|state| state.reason != Reason::RolledBack)
        && (load(new).is_some() || !has_started(new) && sets.iter().any(|rs| has_started(rs)))
}
