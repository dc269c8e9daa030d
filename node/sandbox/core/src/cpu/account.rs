//! A container's CPU time: what it has used, and when its guests may run.

use super::budget::Budget;
use super::class::{Class, Classifier, Sample, set};
use super::file_calls::FileCalls;
use super::namespace::Namespace;
use super::pool::RequestPool;
use super::rounds::{Quota, Wait, Work};
use super::scheduler::Share;
use super::slice;
use super::start::{StartPermit, StartQueue};
use super::threads::Lanes;
use crate::limits::MemoryAccount;
use crate::spec::Permission;
use euston_shares::Tenant;
use parking_lot::RwLock;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Guests without permission to run ask for it again this often.
const ASK_AGAIN: Duration = Duration::from_millis(10);

/// New requests that wait for a round without counting as runnable. Further ones wait in the start queue, which sheds load.
const ROUND_BACKLOG: usize = 128;

/// Shared by all sandboxes of one container.
#[derive(Debug)]
pub(crate) struct CpuAccount {
    pub(crate) tenant: Tenant,
    pub(crate) namespace: Arc<Namespace>,
    /// See [`Namespace::count_active`].
    seen: AtomicU64,
    pub(super) file_calls: FileCalls,
    used_nanos: AtomicU64,
    /// Changes when the container is resized.
    budget: RwLock<Option<Budget>>,
    /// Whether there is a budget. Taking its lock for each slice would contend.
    is_limited: AtomicBool,
    classifier: Classifier,
    pub(super) share: Arc<Share>,
    quota: Arc<Quota>,
    pub(super) lanes: Arc<Lanes>,
    permission: Option<Arc<dyn Permission>>,
    /// The number of live [`Paused`] guards.
    pauses: AtomicU32,
    pub(crate) starts: Arc<StartQueue>,
    /// Whether other containers had run recently at the end of its last slice.
    has_neighbours: AtomicBool,
    pub(super) activity_tag: u64,
}

impl CpuAccount {
    /// An account for a container with this request and limit, in thousandths of a CPU.
    pub(crate) fn new(
        request_millis: Option<u32>,
        limit_millis: Option<u32>,
        lanes: &Arc<Lanes>,
        permission: Option<Arc<dyn Permission>>,
        activity_tag: u64,
        tenant: Tenant,
        node_memory: Arc<MemoryAccount>,
    ) -> Self {
        let now = Instant::now();
        let share = Arc::new(Share::new(request_millis));
        let starts = StartQueue::new(node_memory, lanes.requests(RequestPool::Main).clone());
        starts.set_cpus(cpus(limit_millis, lanes));
        Self {
            namespace: lanes.namespaces.of(&tenant, now),
            tenant,
            seen: AtomicU64::new(0),
            file_calls: FileCalls::default(),
            used_nanos: AtomicU64::new(0),
            budget: RwLock::new(budget(limit_millis, now)),
            is_limited: AtomicBool::new(limit_millis.is_some()),
            classifier: Classifier::new(now),
            quota: Quota::new(Arc::clone(&share)),
            share,
            lanes: Arc::clone(lanes),
            permission,
            pauses: AtomicU32::new(0),
            starts,
            has_neighbours: AtomicBool::new(true),
            activity_tag,
        }
    }

    pub(crate) fn may_run(&self) -> bool {
        self.pauses.load(Ordering::Relaxed) == 0
            && self.permission.as_ref().is_none_or(|p| p.is_given())
    }

    /// Changes request and limit from now on; debts under the old limit are forgiven.
    pub(crate) fn resize(&self, request_millis: Option<u32>, limit_millis: Option<u32>) {
        self.share.resize(request_millis);
        self.starts.set_cpus(cpus(limit_millis, &self.lanes));
        let mut current = self.budget.write();
        *current = budget(limit_millis, Instant::now());
        self.is_limited.store(current.is_some(), Ordering::Relaxed);
    }

    fn with_budget<T>(&self, use_it: impl FnOnce(&Budget) -> T) -> Option<T> {
        if !self.is_limited.load(Ordering::Relaxed) {
            return None;
        }
        self.budget.read().as_ref().map(use_it)
    }

    pub(crate) fn used(&self) -> Duration {
        Duration::from_nanos(self.used_nanos.load(Ordering::Relaxed))
    }

    /// Whether its guests belong on the low-priority threads.
    pub(super) fn has_low_priority(&self) -> bool {
        let classifier = self.namespace.priority_classifier(&self.classifier);
        let is_low = |class| match class {
            Class::Light => false,
            Class::Busy => {
                classifier.is_sustained() && self.lanes.contention.has_starvation(Instant::now)
            }
            Class::Computing => true,
        };
        // The container may have been idle since its last slice.
        is_low(classifier.class()) && is_low(classifier.record(Instant::now(), Sample::default()))
            || self.file_calls.exceed_share() && self.namespace.has_neighbours()
    }

    /// Records that this thread has read a request. If its guest runs elsewhere, the next guest here must not be charged for that.
    pub(crate) fn record_arrival(&self) {
        if self.has_low_priority() {
            slice::discard_overhead();
        }
    }

    /// What work on the request threads must wait for, if anything.
    pub(super) fn enter_round(&self, work: Work) -> Option<Wait> {
        if self.namespace.skips_rounds(&self.classifier) {
            return None;
        }
        self.lanes
            .rounds
            .enter(&self.quota, work, RequestPool::current())
    }

    /// Waits until the container's share of the request threads allows a new request. False if the deadline comes first.
    pub(crate) async fn admit(
        &self,
        start: &mut Option<StartPermit>,
        deadline: tokio::time::Instant,
    ) -> bool {
        if self.has_low_priority() {
            return true;
        }
        match self.enter_round(Work::New) {
            Some(wait) => {
                start.take_if(|_| self.quota.waiting() <= ROUND_BACKLOG);
                tokio::time::timeout_at(deadline, wait).await.is_ok()
            }
            None => true,
        }
    }

    /// Records CPU time that was used until `now`, and returns the container's class.
    pub(super) fn charge(&self, now: Instant, mut sample: Sample) -> Class {
        let nanos = u64::try_from(sample.used.as_nanos()).unwrap_or(u64::MAX);
        self.used_nanos.fetch_add(nanos, Ordering::Relaxed);
        let has_neighbours = self.lanes.contention.record(self.share.id(), now);
        set(&self.has_neighbours, has_neighbours);
        self.with_budget(|budget| budget.charge(now, sample.used));
        sample.is_contended |= has_neighbours;
        let overhead = Duration::ZERO;
        self.classifier.record(now, Sample { overhead, ..sample });
        let class = self.namespace.charge(now, &self.classifier, sample);
        if class != Class::Light {
            self.share
                .divide(|| self.namespace.count_active(now, &self.seen));
        }
        class
    }

    pub(super) fn charge_round(&self, used: Duration) {
        self.lanes
            .rounds
            .charge(&self.quota, used, RequestPool::current());
    }

    /// Whether its guests need short slices: to keep a lease or a limit, or to let other containers on the request threads respond.
    pub(super) fn needs_short_slices(&self, has_low_priority: bool) -> bool {
        self.permission.is_some()
            || self.is_limited.load(Ordering::Relaxed)
            || !has_low_priority && self.has_neighbours.load(Ordering::Relaxed)
    }

    /// Adds CPU time that a host interface used on another thread.
    pub(crate) fn charge_host(&self, used: Duration) {
        let sample = Sample {
            used,
            ..Sample::default()
        };
        self.charge(Instant::now(), sample);
    }

    /// How long guests must pause because of the CPU limit, or because they may not run.
    pub(crate) fn pause(&self, now: Instant) -> Option<Duration> {
        if !self.may_run() {
            return Some(ASK_AGAIN);
        }
        self.with_budget(|budget| budget.wait(now))?
    }
}

/// Keeps a container's guests and their SQL statements from running until it is dropped.
#[derive(Debug)]
pub struct Paused(Arc<CpuAccount>);

impl Paused {
    pub(crate) fn new(account: &Arc<CpuAccount>) -> Self {
        account.pauses.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(account))
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        self.0.pauses.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The CPUs that a container can use.
fn cpus(limit_millis: Option<u32>, lanes: &Lanes) -> f64 {
    (f64::from(limit_millis.unwrap_or(u32::MAX).max(1)) / 1000.0).min(lanes.workers as f64)
}

fn budget(limit_millis: Option<u32>, now: Instant) -> Option<Budget> {
    limit_millis.map(|millis| Budget::new(millis, now))
}
