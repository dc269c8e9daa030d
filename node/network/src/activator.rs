//! The activator: counts the requests of Services that scale with them, and holds a request until
//! the Service has a pod.
//!
//! This is the part of scaling to zero that runs on every node. It does not decide the number of
//! pods: the autoscaler reads [`Load`]s, and is notified as soon as a request is held
//! ([`ServiceTable::held`]). A Service takes part if it has the annotation
//! [`SCALED_BY`](euston_api::scaling::SCALED_BY), whatever its workload is.

use crate::table::{Endpoint, EndpointSet, InFlight, Service, ServiceTable};
use crate::traffic::Workload;
use crate::{Body, SendError, body};
use http::Response;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// Requests that one node holds for one Service, a few kilobytes each. Further ones get 503 and
/// `Retry-After`.
const HELD_MAX: usize = 5_000;
/// How long a request is held. That is enough for a pod that has to pull its image first.
const HELD_FOR_MAX: Duration = Duration::from_secs(60);
/// Requests per pod that a node has in flight, until their responses begin, if the Service sets no
/// limit. The rest wait here. A container handles twice as many and rejects those that queue for
/// seconds, which would be most of a burst that reaches the first pod.
const UNDER_WAY_MAX: usize = 128;
/// How often a waiting request checks for capacity without being notified.
const TURN_PAUSE: Duration = Duration::from_secs(1);
/// How long a warm standby serves while no pod arrives, and how long after a request a pod is still
/// requested for it.
const STAND_IN_MAX: Duration = Duration::from_secs(60);
/// How long a Service is reported after its last request, so that every reader sees its final
/// counts.
const READ_FOR: Duration = Duration::from_secs(10);

/// A node's request counters for a Service since the node started. Readers compute differences, so
/// any number of them can read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    /// Requests whose response has not ended, including held ones.
    pub active: usize,
    /// The active requests that wait for a pod; at least one while a warm standby or a terminating pod serves.
    pub held: usize,
    /// The sum of request durations: it grows by three seconds in a second with three concurrent
    /// requests.
    pub busy: Duration,
    /// The total number of requests.
    pub requests: u64,
}

/// Counts the requests for one Service.
#[derive(Debug, Default)]
pub struct Demand {
    counts: Mutex<Counts>,
    /// Notified when another request may be sent.
    room: Notify,
    /// Whether the Service is in the set of those that are reported.
    is_read: AtomicBool,
}

#[derive(Debug, Default)]
struct Counts {
    load: Load,
    /// When `busy` was last updated.
    at: Option<Instant>,
    /// Requests that hold a [`Turn`].
    under_way: usize,
    /// The last non-empty set of endpoints.
    last: Option<Arc<EndpointSet>>,
    woken: Option<Woken>,
    /// The workload that scales with the requests.
    workload: Option<Workload>,
    /// Whether a request has found no pod since the Service lost its last one.
    is_cold: bool,
}

/// The times of the first and the latest request for a warm standby.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Woken {
    since: Instant,
    last: Instant,
}

impl Woken {
    fn again(before: Option<Self>, now: Instant) -> Self {
        let since = before.filter(|before| before.is_on(now));
        Self {
            since: since.map_or(now, |before| before.since),
            last: now,
        }
    }

    /// Whether a pod is still wanted for these requests.
    fn is_on(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last) < STAND_IN_MAX
    }

    /// Whether a pod is still expected to arrive.
    fn has_hope(&self) -> bool {
        self.last.saturating_duration_since(self.since) < STAND_IN_MAX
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
            .woken
            .is_some_and(|woken| has_pods || !woken.is_on(now));
        if over {
            counts.woken = None;
        }
        let mut load = counts.load;
        if counts.woken.is_some() {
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

    fn begin(self: &Arc<Self>) -> Busy {
        let mut counts = self.counts.lock();
        counts.catch_up();
        counts.load.active += 1;
        counts.load.requests += 1;
        Busy(self.clone())
    }

    fn hold(self: &Arc<Self>) -> Option<Held> {
        let mut counts = self.counts.lock();
        if counts.load.held >= HELD_MAX {
            return None;
        }
        counts.load.held += 1;
        Some(Held(self.clone()))
    }

    /// Admits a request if fewer than `most` are in flight.
    fn turn(self: &Arc<Self>, most: usize) -> Option<Turn> {
        let mut counts = self.counts.lock();
        if counts.under_way >= most {
            return None;
        }
        counts.under_way += 1;
        if counts.under_way < most {
            // Wake the next waiter: a new pod may have added capacity.
            self.room.notify_one();
        }
        Some(Turn(self.clone()))
    }

    /// Records a request that a warm standby could serve. Returns whether the standby may, and
    /// whether this is the first such request. No pod can be created during an `outage`, so that
    /// time does not count against the limit.
    fn wake(&self, outage: bool) -> (bool, bool) {
        let mut counts = self.counts.lock();
        let mut woken = Woken::again(counts.woken, Instant::now());
        let first = woken.since == woken.last;
        if outage {
            woken.since = woken.last;
        }
        counts.woken = Some(woken);
        (woken.has_hope(), first)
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
            self.room.notify_one();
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
pub(crate) struct Busy(Arc<Demand>);

impl Drop for Busy {
    fn drop(&mut self) {
        let mut counts = self.0.counts.lock();
        counts.catch_up();
        counts.load.active -= 1;
    }
}

/// A request that waits for a pod.
pub(crate) struct Held(Arc<Demand>);

impl Drop for Held {
    fn drop(&mut self) {
        self.0.counts.lock().load.held -= 1;
    }
}

/// A request in flight to a pod. Held until the response begins, or until it ends if pods have a
/// concurrency limit.
pub(crate) struct Turn(Arc<Demand>);

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.counts.lock().under_way -= 1;
        self.0.room.notify_one();
    }
}

/// The state of one request to a Service that scales with its requests.
pub(crate) struct Stay {
    busy: Busy,
    held: Option<Held>,
    until: Instant,
    /// Whether a warm standby has been tried.
    has_asked: bool,
}

impl Stay {
    /// Begins to count a request; `None` if its Service is an ordinary one.
    pub(crate) fn begin(service: &Service, table: &ServiceTable) -> Option<Self> {
        let demand = service.demand()?;
        let busy = demand.begin();
        if !demand.is_read.swap(true, Ordering::SeqCst) {
            let def = &service.def;
            let key = (def.namespace.clone(), def.name.clone());
            table.busy().lock().insert(key);
        }
        let endpoints = service.endpoints();
        // A terminating pod serves it, like a standby: it is not held, and a new pod is needed all the same.
        if !endpoints.has_ready() && !endpoints.is_empty() {
            let (_, first) = demand.wake(table.is_outage());
            if first {
                table.tell_held();
            }
        }
        Some(Self {
            busy,
            held: None,
            until: Instant::now() + HELD_FOR_MAX,
            has_asked: false,
        })
    }

    /// Waits until the request may go to one of the pods.
    ///
    /// # Errors
    /// Too many requests are waiting, or the wait times out.
    pub(crate) async fn turn(
        &self,
        table: &ServiceTable,
        service: &Service,
        port: Option<usize>,
    ) -> Result<Turn, SendError> {
        let demand = &self.busy.0;
        let most = |service: &Service| {
            let each = service.def.at_once.unwrap_or(UNDER_WAY_MAX);
            each.saturating_mul(service.endpoints().len(port).max(1))
        };
        if let Some(turn) = demand.turn(most(service)) {
            return Ok(turn);
        }
        let def = &service.def;
        let overloaded = || SendError::Overloaded {
            service: service.id(),
        };
        let _held = demand.hold().ok_or_else(overloaded)?;
        loop {
            let left = self.left();
            if left.is_zero() {
                return Err(overloaded());
            }
            // Check again after a timeout too.
            let _ = timeout(left.min(TURN_PAUSE), demand.room.notified()).await;
            // The Service may have changed while the request waited.
            let now = table.by_name(&def.namespace, &def.name);
            if let Some(turn) = demand.turn(now.as_deref().map_or_else(|| most(service), most)) {
                return Ok(turn);
            }
        }
    }

    /// Counts the request as waiting for a pod.
    ///
    /// # Errors
    /// Too many requests are waiting.
    pub(crate) fn hold(
        &mut self,
        service: &Service,
        table: &ServiceTable,
    ) -> Result<(), SendError> {
        if self.held.is_none() {
            let held = self.busy.0.hold();
            self.held = Some(held.ok_or_else(|| SendError::Overloaded {
                service: service.id(),
            })?);
            table.tell_held();
        }
        Ok(())
    }

    /// Stops counting the request as held.
    pub(crate) fn go_on(&mut self) {
        self.held = None;
    }

    /// When the request arrived.
    pub(crate) fn began(&self) -> std::time::Instant {
        (self.until - HELD_FOR_MAX).into_std()
    }

    /// How long it may still wait.
    pub(crate) fn left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    /// Whether a warm standby may be tried. Each request tries at most once.
    pub(crate) fn may_ask(&self) -> bool {
        !self.has_asked
    }

    /// Rules out warm standbys.
    pub(crate) fn for_pods(mut self) -> Self {
        self.has_asked = true;
        self
    }

    /// Called before trying a warm standby. Requests a pod for later requests, and returns whether
    /// one is still expected.
    pub(crate) fn ask(&mut self, table: &ServiceTable) -> bool {
        self.has_asked = true;
        let (has_hope, first) = self.busy.0.wake(table.is_outage());
        if first {
            table.tell_held();
        }
        has_hope
    }

    /// Counts the request as active, and keeps `until_then`, until the response body ends.
    pub(crate) fn until_sent(
        self,
        answer: Response<Body>,
        until_then: Option<(Turn, InFlight)>,
    ) -> Response<Body> {
        let held = (self.busy, until_then);
        answer.map(|body| body::holding(body, held))
    }
}

impl ServiceTable {
    /// The Services for which requests are held, and how many.
    pub(crate) fn held_by_service(&self) -> Vec<(Arc<Service>, usize)> {
        let busy = self.busy().lock();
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
        self.busy().lock().retain(|(namespace, name)| {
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
        let first = demand.begin();
        tokio::time::advance(second).await;
        let both = demand.begin();
        tokio::time::advance(second).await;
        drop(first);
        tokio::time::advance(second).await;
        let held = demand.hold().unwrap();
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
    async fn a_pod_is_wanted_while_somebody_stands_in_for_it() {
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
        assert_eq!(demand.wake(false), (true, true), "it slept again");
        tokio::time::advance(60 * second).await;
        assert_eq!(demand.read(false).0.held, 0, "nobody asks any more");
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

    #[test]
    fn only_so_many_are_under_way() {
        let demand = Arc::new(Demand::default());
        let first = demand.turn(2).unwrap();
        let second = demand.turn(2).unwrap();
        assert!(demand.turn(2).is_none());
        let third = demand.turn(3).unwrap();
        drop((first, second));
        assert!(demand.turn(2).is_some());
        drop(third);
    }

    #[test]
    fn only_so_many_are_held() {
        let demand = Arc::new(Demand::default());
        let held: Vec<_> = (0..HELD_MAX).map(|_| demand.hold().unwrap()).collect();
        assert!(demand.hold().is_none());
        drop(held);
        assert!(demand.hold().is_some());
    }
}
