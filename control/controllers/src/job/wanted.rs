//! A Job's spec with defaults applied, and helpers for its conditions.

use euston_api::time::whole_seconds;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobCondition, JobStatus};

pub(super) const COMPLETE: &str = "Complete";
pub(super) const FAILED: &str = "Failed";
/// Set once a Job is certain to become `Complete`, while its pods are still being counted.
pub(super) const SUCCESS_CRITERIA_MET: &str = "SuccessCriteriaMet";
/// The same for `Failed`.
pub(super) const FAILURE_TARGET: &str = "FailureTarget";
pub(super) const SUSPENDED: &str = "Suspended";

/// The `spec.managedBy` value of this controller, which is also the default.
const MANAGER: &str = "kubernetes.io/job-controller";

/// A Job's effective spec. Missing fields get the defaults that the API server would set.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wanted {
    pub(super) indexed: bool,
    pub(super) completions: Option<i32>,
    pub(super) parallelism: i32,
    pub(super) failures_max: i32,
    pub(super) failures_max_per_index: Option<i32>,
    pub(super) suspended: bool,
    /// A terminating pod is replaced only after it reaches a terminal phase.
    pub(super) waits_for_end: bool,
    /// The Job is being deleted, so no pods are created.
    pub(super) leaving: bool,
}

impl Wanted {
    pub(super) fn of(job: &Job) -> Self {
        let default = Default::default();
        let spec = job.spec.as_ref().unwrap_or(&default);
        let indexed = spec.completion_mode.as_deref() == Some("Indexed");
        Self {
            indexed,
            completions: spec.completions.or(indexed.then_some(0)),
            parallelism: spec.parallelism.unwrap_or(1).max(0),
            failures_max: spec.backoff_limit.unwrap_or(6),
            failures_max_per_index: spec.backoff_limit_per_index.filter(|_| indexed),
            suspended: spec.suspend == Some(true),
            waits_for_end: spec.pod_failure_policy.is_some()
                || spec.pod_replacement_policy.as_deref() == Some("Failed"),
            leaving: job.metadata.deletion_timestamp.is_some(),
        }
    }

    /// Whether an index is in the Job's range. Always true for a non-indexed Job.
    pub(super) fn has(&self, index: Option<i32>) -> bool {
        !self.indexed
            || index
                .zip(self.completions)
                .is_some_and(|(index, all)| index < all)
    }
}

/// Whether another controller manages the Job.
pub(super) fn is_managed_elsewhere(job: &Job) -> bool {
    let manager = job
        .spec
        .as_ref()
        .and_then(|spec| spec.managed_by.as_deref());
    manager.is_some_and(|manager| manager != MANAGER)
}

/// The condition of this type, if it holds.
pub(crate) fn held<'a>(status: Option<&'a JobStatus>, type_: &str) -> Option<&'a JobCondition> {
    let mut conditions = status?.conditions.iter().flatten();
    conditions.find(|condition| condition.type_ == type_ && condition.status == "True")
}

/// How the Job ended, if it did.
pub(crate) fn finished(job: &Job) -> Option<&JobCondition> {
    let status = job.status.as_ref();
    held(status, COMPLETE).or_else(|| held(status, FAILED))
}

/// Sets a condition and returns whether it changed. A false condition is written only over an
/// existing one.
pub(super) fn set(
    status: &mut JobStatus,
    type_: &str,
    holds: bool,
    (reason, message): (&str, &str),
    now: Timestamp,
) -> bool {
    let value = if holds { "True" } else { "False" };
    let conditions = status.conditions.get_or_insert_default();
    let old = conditions
        .iter_mut()
        .find(|condition| condition.type_ == type_);
    let same = old.as_ref().map_or(!holds, |old| old.status == value);
    if !same {
        let new = JobCondition {
            type_: type_.to_owned(),
            status: value.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message.to_owned()),
            last_probe_time: Some(whole_seconds(now)),
            last_transition_time: Some(whole_seconds(now)),
        };
        match old {
            Some(old) => *old = new,
            None => conditions.push(new),
        }
    }
    if conditions.is_empty() {
        status.conditions = None;
    }
    !same
}
