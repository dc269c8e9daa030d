//! The steps of a rollout check; see [`euston_api::canary`]. Does no I/O.
//!
//! The whole state is in the ReplicaSets' annotations, and the Deployment's condition is derived from it.

use std::time::Duration;

use euston_api::canary::{self, Counts, Reason, State};
use euston_api::labels::{POD_TEMPLATE_HASH, ROLLED_BACK};
use euston_api::owners;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::PodTemplateSpec;

use super::probation;
use super::revision::{annotation, revision};
use super::rolling::{self, available, size};
use super::status::Conditions;
use crate::canary::{Class, Evidence, Verdict, decide_both, state};

/// How often a running check is evaluated.
const POLL: Duration = Duration::from_millis(200);
/// The same in its first second while reports are missing, which is all that a rollout without traffic waits for.
const POLL_AT_START: Duration = Duration::from_millis(10);

/// What the nodes have reported.
pub(super) trait Observe {
    /// For each [`Class`], on the check with this ID.
    fn evidence(&self, id: &str) -> [Evidence; 2];
    /// The calls of a ReplicaSet within `age_max`, and the cause of a failure.
    fn first_calls(&self, set: &str, class: Class, age_max: Duration) -> (Counts, Option<String>);
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Off,
    On,
    /// With the reason.
    Unsupported(&'static str),
}

impl Mode {
    pub(super) fn of(deployment: &Deployment) -> Self {
        let may_surge = || match rolling::desired(deployment) {
            // A percentage of no replicas is 0.
            0 => rolling::is_rolling(deployment),
            _ => rolling::max_surge(deployment) > 0,
        };
        match annotation(&deployment.metadata, canary::ROLLOUT_CHECK) {
            None | Some("false") => Self::Off,
            Some("true") if may_surge() => Self::On,
            Some("true") => Self::Unsupported("it needs a RollingUpdate with maxSurge above 0"),
            Some(_) => Self::Unsupported("its value must be \"true\" or \"false\""),
        }
    }
}

pub(super) fn name(rs: &ReplicaSet) -> &str {
    rs.metadata.name.as_deref().unwrap_or_default()
}

/// Whether Services withhold requests from its pods.
pub(super) fn is_held_back(rs: &ReplicaSet) -> bool {
    state(rs).is_some_and(|state| !state.reason.is_accepted())
}

fn is_serving(rs: &ReplicaSet) -> bool {
    size(rs) > 0 && available(rs) > 0 && !is_held_back(rs)
}

/// The check of the ReplicaSet's current revision.
pub(super) fn current(rs: &ReplicaSet) -> Option<State> {
    state(rs).filter(|state| state.revision == revision(&rs.metadata))
}

/// Whether a check still has a ReplicaSet to return to, if it needs one.
pub(super) fn is_valid(state: &State, old: &[ReplicaSet]) -> bool {
    state.reason.is_accepted() || old.iter().any(|rs| name(rs) == state.stable)
}

pub(super) fn store(rs: &mut ReplicaSet, state: Option<&State>) {
    if let Some(state) = state {
        let annotations = rs.metadata.annotations.get_or_insert_default();
        let value = serde_json::json!(state).to_string();
        annotations.insert(canary::STATE.to_owned(), value);
    } else if let Some(annotations) = &mut rs.metadata.annotations {
        annotations.remove(canary::STATE);
    }
}

/// The name of the latest old ReplicaSet that serves requests.
pub(super) fn stable(old: &[ReplicaSet]) -> Option<&str> {
    let serving = old.iter().filter(|rs| is_serving(rs));
    serving.max_by_key(|rs| revision(&rs.metadata)).map(name)
}

/// The earlier ReplicaSet that serves, as long as `current` has no available pod.
pub(crate) fn serves_instead<'a>(
    current: Option<&ReplicaSet>,
    all: impl Iterator<Item = &'a ReplicaSet>,
) -> Option<&'a ReplicaSet> {
    let earlier =
        all.filter(|rs| is_serving(rs) && current.is_none_or(|current| name(current) != name(rs)));
    let serving = earlier.max_by_key(|rs| revision(&rs.metadata));
    serving.filter(|_| current.is_none_or(|current| available(current) == 0))
}

/// Whether `euston app rollback` is leaving the running revision. A comparison with that one would only delay it.
pub(super) fn is_manual_rollback(old: &[ReplicaSet]) -> bool {
    old.iter().filter(|rs| size(rs) > 0).any(is_abandoned)
}

/// Whether `euston app rollback` has left its revision.
pub(super) fn is_abandoned(rs: &ReplicaSet) -> bool {
    let mark = annotation(&rs.metadata, ROLLED_BACK);
    mark.and_then(|mark| mark.parse().ok()) == Some(revision(&rs.metadata))
}

/// Removes the canaries of earlier templates. If no other pod serves, they stay as ordinary old pods.
pub(super) fn retire(old: &mut [ReplicaSet], new: Option<&ReplicaSet>) {
    let has_other = old.iter().chain(new).any(is_serving);
    for rs in old.iter_mut().filter(|rs| size(rs) > 0) {
        let Some(mut state) = state(rs).filter(|state| !state.reason.is_accepted()) else {
            continue;
        };
        if state.reason == Reason::Checking {
            state.reason = Reason::Superseded;
        }
        store(rs, Some(&state).filter(|_| has_other));
        if has_other {
            rs.spec.replicas = Some(0);
        }
    }
}

pub(super) fn begin(new: &ReplicaSet, stable: String) -> State {
    let revision = revision(&new.metadata);
    State {
        revision,
        stable,
        reason: Reason::Checking,
        message: format!("Checking revision {revision} with a share of the requests."),
        since_millis: None,
    }
}

/// Updates a running check. Returns when to do that again, unless an event will show the need.
pub(super) fn evaluate(
    state: &mut State,
    deployment: &Deployment,
    old: &[ReplicaSet],
    new: &mut ReplicaSet,
    observe: &dyn Observe,
    time: Timestamp,
) -> Option<Duration> {
    let now = time.as_millisecond();
    // The status of a ReplicaSet that is rolled out again may still count an earlier pod.
    let ready = new.status.as_ref().and_then(|status| status.ready_replicas);
    let is_ready = size(new) > 0 && ready.unwrap_or_default() > 0;
    // The time starts again after a restart of the cluster, which loses the counts.
    state.since_millis = is_ready.then(|| state.since_millis.unwrap_or(now));
    let elapsed = state
        .since_millis
        .map(|since| crate::clock::age_of_millis(since, time));
    let must_end = rolling::desired(deployment) == 0 || stable(old).is_none();
    let both = observe.evidence(&state.id(name(new)));
    let (verdict, class) = decide_both(&both, elapsed, must_end);
    if verdict == Verdict::Pass && !both[Class::Jobs as usize].is_conclusive() {
        let open = Class::ALL
            .into_iter()
            .filter(|class| !both[*class as usize].is_conclusive());
        probation::begin(new, open.collect(), time);
    }
    let (evidence, calls) = (&both[class as usize], class.noun());
    let Evidence { old, new, .. } = *evidence;
    let counts = format!(
        "{} of {} {calls} to the new pod failed, and {} of {} to the old pods",
        new.failures, new.requests, old.failures, old.requests
    );
    let revision = state.revision;
    (state.reason, state.message) = match verdict {
        Verdict::Wait if !evidence.is_complete && elapsed? < Duration::from_secs(1) => {
            return Some(POLL_AT_START);
        }
        Verdict::Wait => return elapsed.map(|_| POLL),
        Verdict::Pass if new.requests == 0 => (Reason::NoTraffic, probation::message(revision)),
        Verdict::Pass => (
            Reason::Passed,
            format!("Revision {revision} passed its check: {counts}."),
        ),
        Verdict::Fail => {
            let cause = describe_cause("First", evidence.cause.as_deref());
            let message = format!("Revision {revision} was rolled back: {counts}.{cause}");
            (Reason::RolledBack, message)
        }
    };
    None
}

pub(super) fn describe_cause(which: &str, cause: Option<&str>) -> String {
    cause.map_or_else(String::new, |cause| {
        format!(" {which} error: {}", printable(cause))
    })
}

/// A trap has function names from the guest, and clients print the message on terminals.
fn printable(text: &str) -> String {
    let words = text.split(|c: char| c.is_control() || c.is_whitespace());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    words.join(" ")
}

/// The sizes of the old ReplicaSets during a check. Those of an unfinished rollout keep theirs, and `stable` has the rest.
pub(super) fn old_sizes(desired: i32, old: &[ReplicaSet], stable: &str) -> Vec<i32> {
    let mut rest = desired;
    let keep = |rs: &ReplicaSet| {
        let kept = (name(rs) != stable).then(|| size(rs).min(rest - 1).max(0));
        rest -= kept.unwrap_or_default();
        kept
    };
    let sizes: Vec<Option<i32>> = old.iter().map(keep).collect();
    sizes.into_iter().map(|size| size.unwrap_or(rest)).collect()
}

/// The reason and message of the Deployment's condition.
pub(super) fn condition(deployment: &Deployment) -> Option<(&str, &str)> {
    let mut conditions = deployment.status.as_ref()?.conditions.iter().flatten();
    let found = conditions.find(|one| one.type_.as_deref() == Some(canary::CONDITION))?;
    Some((found.reason.as_deref()?, found.message.as_deref()?))
}

pub(super) fn set_condition(
    conditions: &mut Conditions,
    mode: Mode,
    old: &[ReplicaSet],
    new: Option<&ReplicaSet>,
) {
    // After a rollback, the failed ReplicaSet is the latest old one.
    let failed = || {
        let state = state(old.iter().max_by_key(|rs| revision(&rs.metadata))?)?;
        (state.reason == Reason::RolledBack && state.stable == name(new?)).then_some(state)
    };
    let (status, reason, message) = match (mode, new.and_then(current).or_else(failed)) {
        (Mode::Unsupported(why), _) => {
            let message = format!("{} has no effect: {why}.", canary::ROLLOUT_CHECK);
            ("False", canary::UNSUPPORTED, message)
        }
        (Mode::On, Some(state)) => {
            let status = match state.reason {
                Reason::Checking => "Unknown",
                Reason::Passed | Reason::NoTraffic => "True",
                Reason::RolledBack | Reason::Superseded => "False",
            };
            (status, state.reason.as_str(), state.message)
        }
        _ => return conditions.remove(canary::CONDITION),
    };
    let before = conditions.get(canary::CONDITION);
    if before.is_some_and(|before| before.message.as_ref() != Some(&message)) {
        conditions.remove(canary::CONDITION);
    }
    conditions.set(canary::CONDITION, status, reason, message);
}

/// The stable template, once the status shows the failure to the clients that wait for this generation. A Deployment with a
/// controller keeps its template, which that would only write again; its old pods stay all the same.
pub(super) fn template_to_restore(
    deployment: &Deployment,
    old: &[ReplicaSet],
    state: &State,
) -> Option<PodTemplateSpec> {
    let is_shown = condition(deployment) == Some((canary::ROLLED_BACK, state.message.as_str()));
    if !is_shown || owners::controller_of(&deployment.metadata).is_some() {
        return None;
    }
    let stable = old.iter().find(|rs| name(rs) == state.stable)?;
    let mut template = stable.spec.template.clone()?;
    let labels = template.metadata.as_mut()?.labels.as_mut()?;
    labels.remove(POD_TEMPLATE_HASH);
    Some(template)
}
