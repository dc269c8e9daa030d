//! Counts a Job's terminated pods exactly once. Does no I/O.
//!
//! A pod keeps a finalizer until its result is in the Job's status, so an early deletion loses
//! nothing. Its UID stays in `status.uncountedTerminatedPods` until the finalizer is gone, so it is
//! not counted twice. The three steps are idempotent: record the UID, remove the finalizer,
//! increment the counter. An index needs no UID, because adding it to a set is idempotent. See
//! <https://kubernetes.io/docs/concepts/workloads/controllers/job/#job-tracking-with-finalizers>.

use std::collections::HashSet;
use std::sync::Arc;

use k8s_openapi::api::batch::v1::{Job, JobStatus, UncountedTerminatedPods};
use k8s_openapi::api::core::v1::Pod;

use super::indexes::Indexes;
use super::pod;
use super::policy::{Verdict, judge};
use super::wanted::{FAILURE_TARGET, SUCCESS_CRITERIA_MET, Wanted, held};
use crate::pods;

/// Maximum finalizer removals per reconcile. Limits the UIDs in the status to 20 KB.
pub(super) const LET_GO_MAX: usize = 500;

/// A pod's result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum End {
    Succeeded,
    Failed(Verdict),
}

/// A pod that carries the finalizer.
#[derive(Debug)]
pub(super) struct Tracked<'a> {
    pub(super) pod: &'a Arc<Pod>,
    pub(super) index: Option<i32>,
    /// Whether the index is in the Job's range, which may have shrunk.
    pub(super) belongs: bool,
    pub(super) end: Option<End>,
    /// Its result is already in the status, so only the finalizer has to be removed.
    named: bool,
}

/// What to do with a tracked pod.
#[derive(Debug)]
pub(super) enum PodDisposition {
    Stays,
    /// Count it and remove the finalizer.
    Counts(End),
    /// Remove the finalizer without counting it.
    Goes,
}

/// The counted and uncounted pods of a Job.
pub(super) struct PodAccounting<'a> {
    pub(super) tracked: Vec<Tracked<'a>>,
    uncounted: UncountedTerminatedPods,
    /// The number already counted in the status.
    succeeded: i32,
    failed: i32,
    /// Like all totals, this includes pods that are not in the status yet.
    pub(super) succeeded_indexes: Indexes,
    /// Set if the Job has `backoffLimitPerIndex`.
    pub(super) failed_indexes: Option<Indexes>,
}

/// The pod's result, if it has one. A terminating pod counts as failed, unless the Job waits for
/// pods to reach a terminal phase.
pub(super) fn end_of(pod: &Pod, job: &Job, wanted: &Wanted) -> Option<End> {
    match pods::phase(pod) {
        "Succeeded" => return Some(End::Succeeded),
        "Failed" => {}
        _ if pods::is_terminating(pod) && !wanted.waits_for_end => {}
        _ => return None,
    }
    let policy = job
        .spec
        .as_ref()
        .and_then(|s| s.pod_failure_policy.as_ref());
    Some(End::Failed(judge(policy, pod)))
}

impl<'a> PodAccounting<'a> {
    pub(super) fn open(job: &'a Job, wanted: &Wanted, pods: &'a [Arc<Pod>]) -> Self {
        let default = JobStatus::default();
        let status = job.status.as_ref().unwrap_or(&default);
        let mut tracked: Vec<Tracked<'a>> = pods
            .iter()
            .filter(|pod| pod::is_tracked(pod))
            .map(|pod| {
                let index = pod::index(pod).filter(|_| wanted.indexed);
                Tracked {
                    pod,
                    index,
                    belongs: wanted.has(index),
                    end: end_of(pod, job, wanted),
                    named: false,
                }
            })
            .collect();
        let there: HashSet<&str> = tracked.iter().filter_map(|t| uid(t.pod)).collect();
        let before = status.uncounted_terminated_pods.clone().unwrap_or_default();
        let still = |uids: Option<Vec<String>>| -> (Vec<String>, i32) {
            let all = uids.into_iter().flatten();
            let (still, gone): (Vec<_>, Vec<_>) = all.partition(|uid| there.contains(uid.as_str()));
            (still, count(gone.len()))
        };
        let (succeeded, more_succeeded) = still(before.succeeded);
        let (failed, more_failed) = still(before.failed);
        let named: HashSet<&str> = succeeded
            .iter()
            .chain(&failed)
            .map(String::as_str)
            .collect();
        for one in &mut tracked {
            one.named = uid(one.pod).is_some_and(|uid| named.contains(uid));
        }
        let all = wanted.completions.unwrap_or_default();
        let read = |text: Option<&String>| Indexes::parse(text.map_or("", String::as_str), all);
        let news = || tracked.iter().filter(|one| one.is_news());
        let new_successes = news().filter(|new| new.end == Some(End::Succeeded));
        let succeeded_indexes = read(status.completed_indexes.as_ref())
            .with(&new_successes.filter_map(|new| new.index).collect());
        // Once the Job's outcome is decided, its pods are stopped. That does not fail their
        // indexes.
        let is_decided = [FAILURE_TARGET, SUCCESS_CRITERIA_MET]
            .iter()
            .any(|type_| held(Some(status), type_).is_some());
        let failed_indexes = wanted.failures_max_per_index.map(|most| {
            let was_stopped = |new: &Tracked| is_decided && pods::is_terminating(new.pod);
            let new_failures = news().filter(|new| !was_stopped(new) && new.has_failed_index(most));
            read(status.failed_indexes.as_ref())
                .with(&new_failures.filter_map(|n| n.index).collect())
        });
        Self {
            uncounted: UncountedTerminatedPods {
                succeeded: Some(succeeded).filter(|uids| !uids.is_empty()),
                failed: Some(failed).filter(|uids| !uids.is_empty()),
            },
            succeeded: status
                .succeeded
                .unwrap_or_default()
                .saturating_add(more_succeeded),
            failed: status
                .failed
                .unwrap_or_default()
                .saturating_add(more_failed),
            tracked,
            succeeded_indexes,
            failed_indexes,
        }
    }

    /// Pods whose result is not in the status yet.
    pub(super) fn news(&self) -> impl Iterator<Item = &Tracked<'a>> {
        self.tracked.iter().filter(|one| one.is_news())
    }

    /// The number of succeeded pods, counted or not. For an Indexed Job, the number of succeeded
    /// indexes.
    pub(super) fn succeeded(&self, wanted: &Wanted) -> i32 {
        if wanted.indexed {
            return count(self.succeeded_indexes.len());
        }
        let new = self.news().filter(|new| new.end == Some(End::Succeeded));
        let named = self.uncounted.succeeded.as_ref().map_or(0, Vec::len);
        self.succeeded.saturating_add(count(named + new.count()))
    }

    /// The number of failed pods, except those that the failure policy ignores.
    pub(super) fn failed(&self) -> i32 {
        let counts =
            |new: &&Tracked| matches!(&new.end, Some(End::Failed(v)) if *v != Verdict::Ignore);
        let named = self.uncounted.failed.as_ref().map_or(0, Vec::len);
        self.failed
            .saturating_add(count(named + self.news().filter(counts).count()))
    }

    /// Updates `status`. Returns the pods whose finalizers may be removed once it is stored.
    pub(super) fn write(
        mut self,
        status: &mut JobStatus,
        wanted: &Wanted,
        fate: impl Fn(&Tracked<'a>) -> PodDisposition,
    ) -> Vec<Arc<Pod>> {
        let named = self.tracked.iter().filter(|one| one.named);
        let mut go: Vec<Arc<Pod>> = named.map(|one| one.pod.clone()).collect();
        for one in self.tracked.iter().filter(|one| !one.named) {
            if go.len() >= LET_GO_MAX {
                break;
            }
            let list = match fate(one) {
                PodDisposition::Stays => continue,
                PodDisposition::Counts(End::Succeeded) if !wanted.indexed => {
                    &mut self.uncounted.succeeded
                }
                PodDisposition::Counts(End::Failed(verdict)) if verdict != Verdict::Ignore => {
                    &mut self.uncounted.failed
                }
                PodDisposition::Counts(_) | PodDisposition::Goes => {
                    go.push(one.pod.clone());
                    continue;
                }
            };
            list.get_or_insert_default()
                .extend(one.pod.metadata.uid.clone());
            go.push(one.pod.clone());
        }
        let succeeded = if wanted.indexed {
            count(self.succeeded_indexes.len())
        } else {
            self.succeeded
        };
        let indexes = self.succeeded_indexes.to_string();
        status.succeeded = Some(succeeded).filter(|&succeeded| succeeded > 0);
        status.failed = Some(self.failed).filter(|&failed| failed > 0);
        status.completed_indexes = Some(indexes).filter(|indexes| !indexes.is_empty());
        status.failed_indexes = self.failed_indexes.map(|indexes| indexes.to_string());
        status.uncounted_terminated_pods = Some(self.uncounted);
        go
    }
}

impl Tracked<'_> {
    fn is_news(&self) -> bool {
        !self.named && self.belongs && self.end.is_some()
    }

    fn has_failed_index(&self, most: i32) -> bool {
        match &self.end {
            None | Some(End::Succeeded | End::Failed(Verdict::Ignore)) => false,
            Some(End::Failed(Verdict::FailIndex)) => true,
            Some(End::Failed(_)) => pod::earlier_failures(self.pod).0 >= most,
        }
    }
}

fn uid(pod: &Pod) -> Option<&str> {
    pod.metadata.uid.as_deref()
}

fn count(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}
