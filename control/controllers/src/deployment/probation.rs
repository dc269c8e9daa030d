//! Judges a release by its first traffic, if its rollout had too little for a comparison. Does no I/O.

use std::time::Duration;

use euston_api::canary::{Reason, State};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ReplicaSet;
use serde::{Deserialize, Serialize};

use super::check::{Observe, describe_cause, is_abandoned, is_held_back, name};
use super::revision::{annotation, revision};
use super::rolling::{available, size};
use crate::canary::{Class, Verdict, decide_alone};

/// Annotation on a ReplicaSet: its [`Probation`], in JSON.
pub(super) const ANNOTATION: &str = "euston.dev/probation";
/// Later failures say little about the release, and the previous one may no longer fit the data.
const DURATION_MAX: Duration = Duration::from_secs(24 * 3600);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Probation {
    revision: i64,
    since_millis: i64,
    /// What is not judged yet.
    open: Vec<Class>,
    /// Whether a pod has ever been available.
    has_started: bool,
}

fn load(rs: &ReplicaSet) -> Option<Probation> {
    let stored: Probation = serde_json::from_str(annotation(&rs.metadata, ANNOTATION)?).ok()?;
    (stored.revision == revision(&rs.metadata)).then_some(stored)
}

fn store(rs: &mut ReplicaSet, probation: &Probation) {
    let annotations = rs.metadata.annotations.get_or_insert_default();
    match probation.open.is_empty() {
        true => annotations.remove(ANNOTATION),
        false => annotations.insert(
            ANNOTATION.to_owned(),
            serde_json::json!(probation).to_string(),
        ),
    };
}

pub(super) fn begin(rs: &mut ReplicaSet, open: Vec<Class>, now: Timestamp) {
    let probation = Probation {
        revision: revision(&rs.metadata),
        since_millis: now.as_millisecond(),
        open,
        has_started: false,
    };
    store(rs, &probation);
}

pub(super) fn message(revision: i64) -> String {
    format!(
        "Revision {revision} had no traffic of its own during its rollout; it is rolled back if its first requests or jobs fail."
    )
}

/// The ReplicaSet to return to from a rollout that begins without pods; `None` if that rollout is itself a rollback.
pub(super) fn stable(old: &[ReplicaSet]) -> Option<&str> {
    let latest = old.iter().max_by_key(|rs| revision(&rs.metadata))?;
    let has_worked = |rs: &&ReplicaSet| {
        size(rs) == 0
            && !is_held_back(rs)
            && !is_abandoned(rs)
            && load(rs).is_none_or(|one| one.has_started)
    };
    let stable = old
        .iter()
        .filter(has_worked)
        .max_by_key(|rs| revision(&rs.metadata));
    stable
        .filter(|_| !is_abandoned(latest) && !is_held_back(latest))
        .map(name)
}

/// Updates the state of an accepted release.
pub(super) fn evaluate(
    state: &mut State,
    old: &[ReplicaSet],
    new: &mut ReplicaSet,
    observe: &dyn Observe,
    now: Timestamp,
) {
    let Some(mut probation) = load(new) else {
        return;
    };
    let age = crate::clock::age_of_millis(probation.since_millis, now);
    probation.has_started |= available(new) > 0;
    if age > DURATION_MAX || old.iter().all(|rs| name(rs) != state.stable) {
        probation.open.clear();
    }
    for class in probation.open.clone() {
        let (counts, cause) = observe.first_calls(name(new), class, age);
        let (before, _) = observe.first_calls(&state.stable, class, Duration::MAX);
        let revision = state.revision;
        let summary = format!(
            "{} of its first {} {} failed",
            counts.failures,
            counts.requests,
            class.noun()
        );
        match decide_alone(class, counts, before) {
            Verdict::Wait => {}
            Verdict::Pass => {
                state.reason = Reason::Passed;
                state.message = format!("Revision {revision} passed its check: {summary}.");
                // Stray requests must not roll back a worker that does its jobs.
                probation
                    .open
                    .retain(|other| class == Class::Requests && *other != class);
            }
            Verdict::Fail => {
                state.reason = Reason::RolledBack;
                state.message = format!(
                    "Revision {revision} was rolled back: {summary}.{}",
                    describe_cause("Last", cause.as_deref())
                );
                probation.open.clear();
                break;
            }
        }
    }
    store(new, &probation);
}
