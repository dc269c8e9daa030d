//! Request counters of the Services that scale with their requests.

use super::{Endpoint, EndpointSet, Service, ServiceTable, Window};
use crate::workload::Workload;
use euston_shares::{Permit, Tenant};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Requests that one node holds for one Service, a few kilobytes each. Further ones get 503 and
/// `Retry-After`.
const HELD_MAX: usize = 5_000;
/// The same for all Services.
pub(super) const NODE_HELD_MAX: usize = 20_000;
/// On a Service, the request timeout of its pods. The autoscaler copies it.
const REQUEST_TIMEOUT: &str = "euston.dev/request-timeout-seconds";
/// The longest time that a shed request counts as load: how long a pod lets one wait.
const SHED_BUSY_MAX: Duration = Duration::from_secs(5);
/// How long a warm standby serves while no pod arrives, and how long after a request a pod is still
/// requested for it.
const STANDBY_MAX: Duration = Duration::from_secs(60);
/// How long a Service is reported after its last request, so that every reader sees its final
/// counts.
const READ_FOR: Duration = Duration::from_secs(10);

/// A node's request counters for a Service since the node started. Readers compute differences, so
/// any number of them can read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    /// Requests whose response has not ended, including held ones, and those whose handlers outlive their clients.
    pub active: usize,
    /// The active requests that wait for a pod; at least one while a warm standby or a terminating pod serves.
    pub held: usize,
    /// The sum of request durations: it grows by three seconds in a second with three concurrent
    /// requests. A request that is shed counts as if it had waited.
    pub busy: Duration,
    /// The total number of requests.
    pub requests: u64,
}

/// Counts the requests for one Service.
#[derive(Debug, Default)]
pub struct Demand {
    counts: Mutex<Counts>,
    pub(crate) window: Arc<Window>,
    /// Whether the Service is in the set of those that are reported.
    is_read: AtomicBool,
}

#[derive(Debug, Default)]
struct Counts {
    load: Load,
    /// When `busy` was last updated.
    at: Option<Instant>,
    /// The moving average of the time between responses that were not shed, and the time of the last.
    response_gap: Duration,
    responded: Option<Instant>,
    request_timeout: Option<Duration>,
    /// The last non-empty set of endpoints.
    last: Option<Arc<EndpointSet>>,
    standby_use: Option<StandbyUse>,
    /// The workload that scales with the requests.
    workload: Option<Workload>,
    /// Whether a request has found no pod since the Service lost its last one.
    is_cold: bool,
}

/// The times of the first and the latest request for a warm standby.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct StandbyUse {
    since: Instant,
    last: Instant,
}

impl StandbyUse {
    fn again(before: Option<Self>, now: Instant) -> Self {
        let since = before.filter(|before| before.is_on(now));
        Self {
            since: since.map_or(now, |before| before.since),
            last: now,
        }
    }

    /// Whether a pod is still wanted for these requests.
    fn is_on(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last) < STANDBY_MAX
    }

    /// Whether a pod is still expected to arrive.
    fn expects_pod(&self) -> bool {
        self.last.saturating_duration_since(self.since) < STANDBY_MAX
    }
}

impl Counts {
    fn catch_up(&mut self) -> Instant {
        let now = Instant::now();
        let since = self.at.replace(now).map_or(Duration::ZERO, |at| now - at);
        let active = u32::try_from(self.load.active).unwrap_or(u32::MAX);
        self.load.busy = self.load.busy.saturating_add(since.saturating_mul(active));
        now
    }
}

impl Demand {
    /// The current load and, if the Service is idle, when its last request ended. `has_pods` is
    /// whether it has ready endpoints.
    fn read(&self, has_pods: bool) -> (Load, Option<Instant>) {
        let mut counts = self.counts.lock();
        let before = counts.at;
        let now = counts.catch_up();
        let over = counts
            .standby_use
            .is_some_and(|standby_use| has_pods || !standby_use.is_on(now));
        if over {
            counts.standby_use = None;
        }
        let mut load = counts.load;
        if counts.standby_use.is_some() {
            load.held = load.held.max(1);
            load.active = load.active.max(1);
        }
        let is_idle = load.active == 0 && load.held == 0;
        if is_idle && !over {
            // Keep the time at which the last request ended.
            counts.at = before;
        }
        (load, counts.at.filter(|_| is_idle))
    }

    /// Counts a request as active, and with `is_new` in the total too.
    fn activate(self: &Arc<Self>, is_new: bool) -> ActiveGuard {
        let mut counts = self.counts.lock();
        counts.catch_up();
        counts.load.active += 1;
        counts.load.requests += u64::from(is_new);
        ActiveGuard(self.clone())
    }

    /// Counts a request as waiting; `None` if too many are.
    fn hold(self: &Arc<Self>, share: Permit) -> Option<HeldGuard> {
        let mut counts = self.counts.lock();
        if counts.load.held >= HELD_MAX {
            return None;
        }
        counts.load.held += 1;
        Some(HeldGuard {
            demand: self.clone(),
            _share: share,
        })
    }

    pub(crate) fn count_served(&self) {
        let (now, mut counts) = (Instant::now(), self.counts.lock());
        let gap = counts
            .responded
            .replace(now)
            .map_or(Duration::ZERO, |at| now - at);
        counts.response_gap = (counts.response_gap * 7 + gap.min(SHED_BUSY_MAX)) / 8;
    }

    /// Counts a shed request for as long as the pods take to serve `most` requests, which is their limit. As many shed as served
    /// requests then ask for as many pods again.
    pub(crate) fn count_shed(&self, most: usize) {
        let mut counts = self.counts.lock();
        let silence = counts.responded.map_or(SHED_BUSY_MAX, |at| at.elapsed());
        let time = counts
            .response_gap
            .max(silence)
            .saturating_mul(u32::try_from(most).unwrap_or(u32::MAX));
        counts.load.busy = counts.load.busy.saturating_add(time.min(SHED_BUSY_MAX));
    }

    /// Records a request that a warm standby could serve. Returns whether the standby may, and
    /// whether this is the first such request. No pod can be created during an `outage`, so that
    /// time does not count against the limit.
    pub(crate) fn wake(&self, outage: bool) -> (bool, bool) {
        let mut counts = self.counts.lock();
        let mut standby_use = StandbyUse::again(counts.standby_use, Instant::now());
        let first = standby_use.since == standby_use.last;
        if outage {
            standby_use.since = standby_use.last;
        }
        counts.standby_use = Some(standby_use);
        (standby_use.expects_pod(), first)
    }

    pub(crate) fn request_timeout(&self) -> Option<Duration> {
        self.counts.lock().request_timeout
    }

    pub(super) fn read_request_timeout(&self, annotations: Option<&BTreeMap<String, String>>) {
        let seconds = annotations.and_then(|all| all.get(REQUEST_TIMEOUT)?.parse::<u32>().ok());
        self.counts.lock().request_timeout =
            seconds.map(|seconds| Duration::from_secs(seconds.into()));
    }

    /// The endpoints of the Service have changed.
    pub(crate) fn endpoints_changed(&self, before: Arc<EndpointSet>, now: &EndpointSet) {
        if now.is_empty() {
            if !before.is_empty() {
                let mut counts = self.counts.lock();
                counts.last = Some(before);
                counts.is_cold = false;
            }
        } else {
            self.window.wake();
        }
    }

    /// A request finds no pod. Returns whether it is the first since there was one.
    pub(crate) fn begin_cold_start(&self) -> bool {
        !std::mem::replace(&mut self.counts.lock().is_cold, true)
    }

    pub(crate) fn set_workload(&self, workload: Option<Workload>) {
        self.counts.lock().workload = workload;
    }

    pub(crate) fn workload(&self) -> Option<Workload> {
        self.counts.lock().workload.clone()
    }

    /// An endpoint of the port from the last non-empty set.
    pub(crate) fn last_at(&self, port: Option<usize>) -> Option<Arc<Endpoint>> {
        let counts = self.counts.lock();
        counts.last.as_ref()?.any(port).cloned()
    }
}

/// Counts an active request until it is dropped.
pub(crate) struct ActiveGuard(Arc<Demand>);

impl ActiveGuard {
    pub(crate) fn demand(&self) -> &Arc<Demand> {
        &self.0
    }
}

impl Drop for ActiveGuard {
    fn drop(&mut self) {
        let mut counts = self.0.counts.lock();
        counts.catch_up();
        counts.load.active -= 1;
    }
}

/// A request that waits for a pod.
pub(crate) struct HeldGuard {
    demand: Arc<Demand>,
    _share: Permit,
}

impl Drop for HeldGuard {
    fn drop(&mut self) {
        self.demand.counts.lock().load.held -= 1;
    }
}

impl ServiceTable {
    /// Counts a request as waiting; `None` if its Service or its namespace has too many.
    pub(crate) fn hold(&self, demand: &Arc<Demand>, tenant: &Tenant) -> Option<HeldGuard> {
        demand.hold(self.held_requests.try_acquire(tenant, 1)?)
    }

    /// Begins to count a request; `None` if the Service does not scale with its requests.
    pub(crate) fn begin_request(&self, service: &Service) -> Option<ActiveGuard> {
        self.activate(service, true)
    }

    /// Requests a pod for a Service that scales with its requests, as a request to its warm standby does.
    pub fn wake(&self, namespace: &str, name: &str) {
        let service = self.by_name(namespace, name);
        if let Some(active) = service.and_then(|service| self.activate(&service, false))
            && let (_, true) = active.demand().wake(self.is_outage())
        {
            self.notify_urgent();
        }
    }

    /// Replaces the requests that are active only because their handlers still run on this node. The node that received
    /// such a request stopped counting it when its client left.
    pub(crate) fn set_unattended(&self, by_service: &[(Arc<Service>, usize)]) {
        let each = by_service
            .iter()
            .flat_map(|(service, count)| std::iter::repeat_n(service, *count));
        *self.unattended.lock() = each
            .filter_map(|service| self.activate(service, false))
            .collect();
    }

    fn activate(&self, service: &Service, is_new: bool) -> Option<ActiveGuard> {
        let demand = service.demand()?;
        let active = demand.activate(is_new);
        if !demand.is_read.swap(true, Ordering::SeqCst) {
            let def = &service.def;
            let key = (def.namespace.clone(), def.name.clone());
            self.busy.lock().insert(key);
        }
        Some(active)
    }

    /// The Services for which requests are held, and how many.
    pub(crate) fn held_by_service(&self) -> Vec<(Arc<Service>, usize)> {
        let busy = self.busy.lock();
        let held = busy.iter().filter_map(|(namespace, name)| {
            let service = self.by_name(namespace, name)?;
            let held = service.demand()?.counts.lock().load.held;
            (held > 0).then_some((service, held))
        });
        held.collect()
    }

    /// The load of the Services that scale with their requests. Those without recent requests are
    /// omitted, because their counters have not changed.
    pub fn loads(&self) -> Vec<(Arc<Service>, Load)> {
        let mut loads = Vec::new();
        self.busy.lock().retain(|(namespace, name)| {
            let Some(service) = self.by_name(namespace, name) else {
                return false;
            };
            let Some(demand) = service.demand() else {
                return false;
            };
            // Cleared before reading, so that a concurrent request adds the Service to the set
            // again.
            demand.is_read.store(false, Ordering::SeqCst);
            let (load, idle_since) = demand.read(service.endpoints().has_ready());
            loads.push((service.clone(), load));
            let keep = idle_since.is_none_or(|since| since.elapsed() < READ_FOR);
            if keep {
                demand.is_read.store(true, Ordering::SeqCst);
            }
            keep
        });
        loads
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn time_counts_once_for_each_request() {
        let demand = Arc::new(Demand::default());
        let second = Duration::from_secs(1);
        let first = demand.activate(true);
        tokio::time::advance(second).await;
        let both = demand.activate(true);
        tokio::time::advance(second).await;
        drop(first);
        tokio::time::advance(second).await;
        let held = ServiceTable::new("n")
            .hold(&demand, &Tenant::CLUSTER)
            .unwrap();
        let (load, idle) = demand.read(true);
        assert_eq!((load.active, load.held, load.requests), (1, 1, 2));
        assert_eq!((load.busy, idle), (4 * second, None));
        drop((both, held));
        let ended = Instant::now();
        for _ in 0..2 {
            tokio::time::advance(second).await;
            let (load, idle) = demand.read(true);
            assert_eq!((load.active, load.held, load.busy), (0, 0, 4 * second));
            assert_eq!(idle, Some(ended));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pod_is_wanted_while_a_standby_serves() {
        let demand = Arc::new(Demand::default());
        let second = Duration::from_secs(1);
        assert_eq!(demand.wake(false), (true, true));
        assert_eq!(demand.read(false).0.held, 1);
        tokio::time::advance(40 * second).await;
        assert_eq!(demand.wake(false), (true, false));
        tokio::time::advance(40 * second).await;
        // After a minute without a pod, none is expected any more.
        assert_eq!(demand.wake(false), (false, false));
        assert_eq!(demand.read(false).0.active, 1);
        assert_eq!(demand.read(true).0.active, 0);
        assert_eq!(
            demand.wake(false),
            (true, true),
            "it was scaled to zero again"
        );
        tokio::time::advance(60 * second).await;
        assert_eq!(demand.read(false).0.held, 0, "there are no more requests");
    }

    #[tokio::test(start_paused = true)]
    async fn a_standby_serves_for_a_whole_outage_and_a_minute_more() {
        let demand = Demand::default();
        let step = Duration::from_secs(40);
        for _ in 0..100 {
            tokio::time::advance(step).await;
            assert!(demand.wake(true).0);
        }
        for expect in [true, false] {
            tokio::time::advance(step).await;
            assert_eq!(demand.wake(false).0, expect);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn shed_requests_count_as_load() {
        let demand = Demand::default();
        for _ in 0..1_000 {
            tokio::time::advance(Duration::from_millis(10)).await;
            demand.count_served();
            demand.count_shed(100);
        }
        // In 10 s, about 100 at a time.
        assert!((950..=1_000).contains(&demand.read(true).0.busy.as_secs()));
    }

    #[test]
    fn held_requests_are_limited_by_service_and_by_namespace() {
        let table = ServiceTable::new("n");
        let fill = |namespace| {
            let (demand, tenant) = (Arc::default(), Tenant::namespace(namespace));
            std::iter::from_fn(|| table.hold(&demand, &tenant)).collect::<Vec<_>>()
        };
        let flood = ["greedy"; 5].map(fill);
        assert_eq!((flood[0].len(), flood[4].len()), (HELD_MAX, 0));
        assert!(fill("quiet").len() > 2_000);
        drop(flood);
        assert_eq!(fill("greedy").len(), HELD_MAX);
    }
}
