//! Plans a Job: the pods to create and stop, its status, and whether it has finished. Does no I/O.
//!
//! Matches the conditions, reasons, messages, events and counts of Kubernetes'
//! `pkg/controller/job`.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use euston_api::time::whole_seconds;
use euston_client::EventType;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::{Job, JobStatus};
use k8s_openapi::api::core::v1::Pod;

use super::accounting::{End, PodAccounting, PodDisposition, end_of};
use super::backoff::{self, Backoff};
use super::indexes::Indexes;
use super::pod;
use super::policy::{Verdict, fulfilled};
use super::wanted::{
    COMPLETE, FAILED, FAILURE_TARGET, SUCCESS_CRITERIA_MET, SUSPENDED, Wanted, held, set,
};
use crate::podcontrol::{is_crowded, room};
use crate::pods;
use crate::replicaset::deletion_order;

/// Maximum pods created or deleted per reconcile, so that a huge Job does not hold a worker for
/// long.
const BURST_MAX: usize = 500;

/// A pod to create.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PodToCreate {
    pub(super) index: Option<i32>,
    /// The index's counted and ignored failures so far. `None` without `backoffLimitPerIndex`.
    pub(super) failures: Option<(i32, i32)>,
}

/// An event to record once the Job's status is stored.
pub(super) type PlannedEvent = (EventType, String, String);

/// Applied in this order: create, discard and stop pods; write the status; remove finalizers.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) create: Vec<PodToCreate>,
    /// More pods are needed, but too many are already unscheduled.
    pub(super) is_crowded: bool,
    /// Surplus running pods. Their finalizers are removed first, so that they do not count as
    /// failed.
    pub(super) discard: Vec<Arc<Pod>>,
    /// Running pods of a Job whose outcome is decided. They are counted when they terminate.
    pub(super) stop: Vec<Arc<Pod>>,
    /// Based on the observed pods. The caller adjusts it for the pods that it creates and deletes.
    pub(super) status: JobStatus,
    /// Pods already recorded in the status, whose finalizers can be removed.
    pub(super) let_go: Vec<Arc<Pod>>,
    pub(super) backoff: Backoff,
    /// The delay after which the Job must be reconciled even without an event.
    pub(super) next: Option<Duration>,
    pub(super) news: Vec<PlannedEvent>,
}

/// A Job's outcome and its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Ending {
    succeeds: bool,
    reason: String,
    message: String,
}

impl Ending {
    fn success(reason: &str, message: &str) -> Self {
        Self {
            succeeds: true,
            ..Self::failure(reason, message)
        }
    }

    fn failure(reason: &str, message: &str) -> Self {
        Self {
            succeeds: false,
            reason: reason.to_owned(),
            message: message.to_owned(),
        }
    }

    fn why(&self) -> (&str, &str) {
        (&self.reason, &self.message)
    }
}

/// Plans a Job. `pods` are all that it owns, and `backoff` comes from the previous plan, if any.
pub(super) fn plan(job: &Job, pods: &[Arc<Pod>], backoff: Option<Backoff>, now: Timestamp) -> Plan {
    let wanted = Wanted::of(job);
    let ledger = PodAccounting::open(job, &wanted, pods);
    let active: Vec<Arc<Pod>> = pods
        .iter()
        .filter(|pod| pods::is_active(pod))
        .cloned()
        .collect();
    let terminating = pods
        .iter()
        .filter(|pod| pods::is_terminating(pod) && !pods::is_finished(pod))
        .count();
    let mut plan = Plan {
        status: job.status.clone().unwrap_or_default(),
        backoff: looked_back(job, &wanted, pods, &ledger, backoff),
        ..Plan::default()
    };
    // Resuming a Job restarts its active deadline.
    let resumes = held(job.status.as_ref(), SUSPENDED).is_some();
    if !wanted.suspended && (resumes || plan.status.start_time.is_none()) {
        plan.status.start_time = Some(whole_seconds(now));
    }
    let deadline = left_of_deadline(job, &wanted, &plan.status, now);
    let ending = ending(job, &wanted, pods, &ledger, active.is_empty(), deadline);
    let waiting = last_failures(&active, &ledger);
    if let Some(ending) = &ending {
        plan.stop = active.iter().take(BURST_MAX).cloned().collect();
        end(
            &mut plan,
            ending,
            ledger.tracked.is_empty() && active.is_empty() && terminating == 0,
            now,
        );
    } else if !wanted.leaving {
        plan.next = deadline;
        manage(
            &mut plan,
            &wanted,
            &ledger,
            &active,
            terminating,
            &waiting,
            now,
        );
        note_suspension(&mut plan, &wanted, now);
    }
    let over = ending.as_ref().map(|ending| ending.succeeds);
    let was_enough = held(job.status.as_ref(), SUCCESS_CRITERIA_MET).is_some();
    let mut status = std::mem::take(&mut plan.status);
    plan.let_go = ledger.write(&mut status, &wanted, |one| {
        let dying = pods::is_terminating(one.pod) && !pods::is_finished(one.pod);
        match (&one.end, over) {
            (Some(_), _) if !one.belongs => PodDisposition::Goes,
            // Stopped because the Job already succeeded. Do not count it.
            (_, Some(true)) if dying => PodDisposition::Goes,
            (Some(End::Failed(_)), _) if was_enough && pods::is_terminating(one.pod) => {
                PodDisposition::Goes
            }
            (None, Some(false)) if dying => PodDisposition::Counts(End::Failed(Verdict::Count)),
            (None, _) if wanted.leaving => PodDisposition::Goes,
            (None, _) => PodDisposition::Stays,
            // Keep it until its replacement has inherited the failure count.
            (Some(End::Failed(_)), None) if !wanted.leaving && is_waiting(&waiting, one.pod) => {
                PodDisposition::Stays
            }
            (Some(end), _) => PodDisposition::Counts(end.clone()),
        }
    });
    let count = |number: usize| i32::try_from(number).unwrap_or(i32::MAX);
    let ready = active.iter().filter(|pod| pods::is_ready(pod)).count();
    status.active = Some(count(active.len())).filter(|&active| active > 0);
    status.ready = Some(count(ready));
    status.terminating = Some(count(terminating));
    plan.status = status;
    plan
}

/// The current consecutive failures. Without a `known` value, they are derived from the remaining
/// pods.
fn looked_back(
    job: &Job,
    wanted: &Wanted,
    pods: &[Arc<Pod>],
    ledger: &PodAccounting<'_>,
    known: Option<Backoff>,
) -> Backoff {
    let (mut succeeded, mut failed) = (Vec::new(), Vec::new());
    let mut add = |pod: &Pod, end: &End| match end {
        End::Succeeded => succeeded.push(pods::finished_at(pod)),
        End::Failed(_) => failed.push(pods::finished_at(pod)),
    };
    if known.is_some() {
        for new in ledger.news() {
            new.end.iter().for_each(|end| add(new.pod, end));
        }
    } else {
        for pod in pods {
            end_of(pod, job, wanted)
                .iter()
                .for_each(|end| add(pod, end));
        }
    }
    known.unwrap_or_default().after(&succeeded, &failed)
}

/// How much of `activeDeadlineSeconds` is left. It does not run while the Job is suspended.
fn left_of_deadline(
    job: &Job,
    wanted: &Wanted,
    status: &JobStatus,
    now: Timestamp,
) -> Option<Duration> {
    let seconds = job.spec.as_ref()?.active_deadline_seconds?;
    let start = status.start_time.as_ref().filter(|_| !wanted.suspended)?;
    // The start time is truncated to seconds. Add one, so that the deadline never passes early.
    let allowed = SignedDuration::from_secs(seconds.saturating_add(1));
    let allowed = Duration::try_from(allowed).unwrap_or_default();
    Some(allowed.saturating_sub(crate::clock::age(start.0, now)))
}

/// The Job's outcome, from the first rule that applies. An outcome already in the status is final.
fn ending(
    job: &Job,
    wanted: &Wanted,
    pods: &[Arc<Pod>],
    ledger: &PodAccounting<'_>,
    idle: bool,
    deadline: Option<Duration>,
) -> Option<Ending> {
    let status = job.status.as_ref();
    for (type_, succeeds) in [(SUCCESS_CRITERIA_MET, true), (FAILURE_TARGET, false)] {
        if let Some(decided) = held(status, type_) {
            return Some(Ending {
                succeeds,
                reason: decided.reason.clone().unwrap_or_default(),
                message: decided.message.clone().unwrap_or_default(),
            });
        }
    }
    let spec = job.spec.as_ref()?;
    if spec.pod_failure_policy.is_some() {
        let told = pods.iter().find_map(|pod| match end_of(pod, job, wanted) {
            Some(End::Failed(Verdict::FailJob(why))) => Some(why),
            _ => None,
        });
        if let Some(why) = told {
            return Some(Ending::failure("PodFailurePolicy", &why));
        }
    }
    if ledger.failed() > wanted.failures_max || restarted_too_often(job, wanted, pods) {
        let message = "Job has reached the specified backoff limit";
        return Some(Ending::failure("BackoffLimitExceeded", message));
    }
    if deadline.is_some_and(|left| left.is_zero()) {
        let message = "Job was active longer than specified deadline";
        return Some(Ending::failure("DeadlineExceeded", message));
    }
    let succeeded = ledger.succeeded(wanted);
    if let Some(failed) = ledger
        .failed_indexes
        .as_ref()
        .map(Indexes::len)
        .filter(|&n| n > 0)
    {
        let most = spec
            .max_failed_indexes
            .and_then(|most| usize::try_from(most).ok());
        if most.is_some_and(|most| failed > most) {
            let message = "Job has exceeded the specified maximal number of failed indexes";
            return Some(Ending::failure("MaxFailedIndexesExceeded", message));
        }
        let done = failed + ledger.succeeded_indexes.len();
        let all = usize::try_from(wanted.completions.unwrap_or_default()).unwrap_or_default();
        if done >= all {
            return Some(Ending::failure("FailedIndexes", "Job has failed indexes"));
        }
    }
    if wanted.indexed {
        let all = wanted.completions.unwrap_or_default();
        let policy = spec.success_policy.as_ref();
        if let Some(which) = fulfilled(policy, &ledger.succeeded_indexes, all) {
            return Some(Ending::success("SuccessPolicy", &which));
        }
    }
    // Without `completions`, one success means that the work is done. The other pods may still
    // finish.
    let enough = wanted
        .completions
        .map_or(succeeded > 0, |all| succeeded >= all);
    (enough && idle).then(|| {
        let message = "Reached expected number of succeeded pods";
        Ending::success("CompletionsReached", message)
    })
}

/// Whether container restarts, which also count as failures, have reached the back-off limit.
fn restarted_too_often(job: &Job, wanted: &Wanted, pods: &[Arc<Pod>]) -> bool {
    let template = job
        .spec
        .as_ref()
        .and_then(|spec| spec.template.spec.as_ref());
    if template.and_then(|t| t.restart_policy.as_deref()) != Some("OnFailure") {
        return false;
    }
    let alive = pods.iter().filter(|pod| !pods::is_finished(pod));
    let restarts = alive
        .map(|pod| pod::restarts(pod))
        .fold(0, i32::saturating_add);
    restarts >= wanted.failures_max.max(1)
}

/// Sets the interim condition (`SuccessCriteriaMet` or `FailureTarget`), and the terminal condition
/// once no pods are left.
fn end(plan: &mut Plan, ending: &Ending, nothing_left: bool, now: Timestamp) {
    let (target, last) = if ending.succeeds {
        (SUCCESS_CRITERIA_MET, COMPLETE)
    } else {
        (FAILURE_TARGET, FAILED)
    };
    // A Job that was always suspended has no start time yet.
    plan.status
        .start_time
        .get_or_insert_with(|| whole_seconds(now));
    set(&mut plan.status, target, true, ending.why(), now);
    if !nothing_left {
        return;
    }
    set(&mut plan.status, last, true, ending.why(), now);
    plan.news.push(if ending.succeeds {
        let start = plan.status.start_time.as_ref().map(|start| start.0);
        plan.status.completion_time =
            Some(whole_seconds(start.map_or(now, |start| start.max(now))));
        (
            EventType::Normal,
            "Completed".to_owned(),
            "Job completed".to_owned(),
        )
    } else {
        (
            EventType::Warning,
            ending.reason.clone(),
            ending.message.clone(),
        )
    });
}

/// Creates missing pods or discards surplus ones.
fn manage(
    plan: &mut Plan,
    wanted: &Wanted,
    ledger: &PodAccounting<'_>,
    active: &[Arc<Pod>],
    terminating: usize,
    waiting: &HashMap<i32, &Arc<Pod>>,
    now: Timestamp,
) {
    let size = |number: i32| usize::try_from(number).unwrap_or_default();
    let succeeded = ledger.succeeded(wanted);
    let aim = match wanted.completions {
        _ if wanted.suspended => 0,
        None if succeeded > 0 => active.len(),
        None => size(wanted.parallelism),
        Some(all) => size(all.saturating_sub(succeeded).min(wanted.parallelism)),
    };
    plan.discard = surplus(wanted, active, aim, now);
    if !plan.discard.is_empty() || wanted.suspended {
        return;
    }
    let there = active.len() + if wanted.waits_for_end { terminating } else { 0 };
    let missing = aim.saturating_sub(there).min(BURST_MAX);
    plan.is_crowded = missing > 0 && is_crowded(active);
    let missing = missing.min(room(active));
    if missing == 0 {
        return;
    }
    let mut wait = |left: Duration| plan.next = Some(plan.next.map_or(left, |next| next.min(left)));
    if wanted.failures_max_per_index.is_none() {
        let left = plan.backoff.left(now);
        if !left.is_zero() {
            return wait(left);
        }
    }
    if !wanted.indexed {
        plan.create = vec![PodToCreate::default(); missing];
        return;
    }
    let held = ledger.tracked.iter().filter(|one| {
        wanted.waits_for_end && pods::is_terminating(one.pod) && !pods::is_finished(one.pod)
    });
    let busy: Indexes = active
        .iter()
        .chain(held.map(|one| one.pod))
        .filter_map(|pod| pod::index(pod))
        .collect();
    let failed = ledger.failed_indexes.clone().unwrap_or_default();
    let taken = busy.with(&ledger.succeeded_indexes).with(&failed);
    for index in taken
        .missing(wanted.completions.unwrap_or_default())
        .take(missing)
    {
        let before = waiting.get(&index);
        let failures = before.map_or((0, 0), |pod| pod::earlier_failures(pod));
        if let Some(before) = before {
            let in_a_row = failures.0.saturating_add(failures.1).saturating_add(1);
            let in_a_row = u32::try_from(in_a_row).unwrap_or_default();
            let left = backoff::left(in_a_row, pods::finished_at(before), now);
            if !left.is_zero() {
                wait(left);
                continue;
            }
        }
        let ignored = before.is_some_and(|before| {
            ledger.tracked.iter().any(|one| {
                Arc::ptr_eq(one.pod, before) && one.end == Some(End::Failed(Verdict::Ignore))
            })
        });
        let one = i32::from(before.is_some());
        let failures = if ignored {
            (failures.0, failures.1.saturating_add(one))
        } else {
            (failures.0.saturating_add(one), failures.1)
        };
        plan.create.push(PodToCreate {
            index: Some(index),
            failures: wanted.failures_max_per_index.map(|_| failures),
        });
    }
}

/// The active pods to discard: those beyond `aim`, those without the finalizer (left by a
/// controller that crashed while discarding them), and those with an invalid or duplicate index.
fn surplus(wanted: &Wanted, active: &[Arc<Pod>], aim: usize, now: Timestamp) -> Vec<Arc<Pod>> {
    let mut order: Vec<&Arc<Pod>> = active.iter().collect();
    let nowhere = HashMap::new();
    order.sort_by(|a, b| deletion_order(a, b, &nowhere, now));
    let mut seen = HashSet::new();
    let (mut surplus, mut rest) = (Vec::new(), Vec::new());
    // Iterate from the best pod to keep to the worst.
    for pod in order.into_iter().rev() {
        let index = pod::index(pod);
        let alone = !wanted.indexed || (wanted.has(index) && seen.insert(index));
        let list = if alone && pod::is_tracked(pod) {
            &mut rest
        } else {
            &mut surplus
        };
        list.push(pod);
    }
    let more = rest.len().saturating_sub(aim);
    surplus.extend(rest.into_iter().rev().take(more));
    surplus.into_iter().take(BURST_MAX).cloned().collect()
}

/// The last failed pod of each index that will be retried. It is kept until the retry because it
/// carries the index's failure count.
fn last_failures<'a>(
    active: &[Arc<Pod>],
    ledger: &PodAccounting<'a>,
) -> HashMap<i32, &'a Arc<Pod>> {
    let mut last: HashMap<i32, &'a Arc<Pod>> = HashMap::new();
    let Some(failed) = &ledger.failed_indexes else {
        return last;
    };
    let running: Indexes = active.iter().filter_map(|pod| pod::index(pod)).collect();
    let over = running.with(failed).with(&ledger.succeeded_indexes);
    let age = |pod: &Pod| {
        let (counted, ignored) = pod::earlier_failures(pod);
        (counted.saturating_add(ignored), pods::finished_at(pod))
    };
    for new in ledger
        .news()
        .filter(|new| matches!(new.end, Some(End::Failed(_))))
    {
        let Some(index) = new.index.filter(|&index| !over.contains(index)) else {
            continue;
        };
        let known = last.entry(index).or_insert(new.pod);
        if age(new.pod) > age(known) {
            *known = new.pod;
        }
    }
    last
}

fn is_waiting(waiting: &HashMap<i32, &Arc<Pod>>, pod: &Arc<Pod>) -> bool {
    let index = pod::index(pod);
    index
        .and_then(|index| waiting.get(&index))
        .is_some_and(|last| Arc::ptr_eq(last, pod))
}

fn note_suspension(plan: &mut Plan, wanted: &Wanted, now: Timestamp) {
    let (reason, message, event) = if wanted.suspended {
        ("JobSuspended", "Job suspended", "Suspended")
    } else {
        ("JobResumed", "Job resumed", "Resumed")
    };
    if set(
        &mut plan.status,
        SUSPENDED,
        wanted.suspended,
        (reason, message),
        now,
    ) {
        if wanted.suspended {
            plan.status.start_time = None;
        }
        plan.news
            .push((EventType::Normal, event.to_owned(), message.to_owned()));
    }
}
