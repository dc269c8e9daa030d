//! What a request waits for before it runs: a CPU, its component's concurrency limit, memory, and a slot of the node's pool.

use crate::admission::{Demand, Memory, Ticket};
use crate::container::Shared;
use crate::cpu::start::{
    ComponentQueue, Limits, Permits, Priority, RunningPermit, StartPermit, StartQueue,
};
use crate::cpu::task::in_box;
use crate::error::HandleError;
use crate::http::slow_clients::EVICTION_INTERVAL;
use crate::pool::{Counted, SlotPermit};
use crate::runtime::FOREVER;
use crate::spec::Queue;
use euston_shares::Tenant;
use http::HeaderMap;
use http::header::CONTENT_LENGTH;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

/// Queued requests for each one that may run. This absorbs bursts; beyond it, an early 503 is more
/// useful to the caller than a late response.
const QUEUE_FACTOR: usize = 4;
const QUEUED_MAX: usize = 5_000;
/// The default limit on waiting for a CPU, and for a slot.
const QUEUE_WAIT_MAX: Duration = Duration::from_secs(5);
/// The default limit on waiting for the workers of a resident container, one of whose requests may block all others.
const WORKER_WAIT_MAX: Duration = Duration::from_secs(30);
/// The `Retry-After` of a rejected request.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The default limit on waiting for memory. Few sandboxes of an interpreter fit a small memory
/// limit, so a burst takes many rounds.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(15);

/// Probes that may run beside the limits. Handlers that hang use these up, and later probes wait for the concurrency limit.
const PROBES_MAX: usize = 4;
/// See [`Gate::has_many_uploads`].
const UPLOADS_MAX: usize = 256;
/// How far a client may lag while other requests wait. They wait longer under an explicit limit.
const LAG_MAX: Duration = Duration::from_secs(2);
const EXPLICIT_LAG_MAX: Duration = Duration::from_secs(5);

const BUSY: HandleError = HandleError::Busy {
    retry_after: RETRY_AFTER,
};
const NO_MEMORY: HandleError = HandleError::NoMemory {
    retry_after: RETRY_AFTER,
};

/// The request extension of the node's probes and hooks, which are never shed.
#[derive(Debug, Clone, Copy)]
pub struct Probe;

/// Where a request comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    External,
    /// A component of the same container, which holds its own memory until it has the response.
    Internal,
    /// A trigger that limits its own concurrency, and could not repeat a message that was shed.
    Trigger,
    Probe,
}

/// Counts a request until it is dropped.
#[derive(Debug, Default)]
pub(crate) struct Entered {
    _running: Option<RunningPermit>,
    /// That of a stream or a probe.
    _other: Option<OwnedSemaphorePermit>,
}

impl Entered {
    fn beside_the_limit(permits: &Arc<Semaphore>) -> Option<Self> {
        Some(Self {
            _running: None,
            _other: Some(Arc::clone(permits).try_acquire_owned().ok()?),
        })
    }
}

/// What a request needs to run in a sandbox of its own.
pub(crate) struct Fresh {
    pub(crate) permits: (Entered, SlotPermit),
    pub(crate) start: Option<StartPermit>,
    pub(crate) ticket: Option<Ticket>,
}

/// Limits running and queued requests.
#[derive(Debug)]
pub(crate) struct Gate {
    starts: ComponentQueue,
    streams: Arc<Semaphore>,
    streams_max: usize,
    probes: Arc<Semaphore>,
    /// Has a token for each handler whose caller has left.
    pub(crate) unattended: TaskTracker,
    waiting_for_slots: AtomicUsize,
    waiting_for_memory: AtomicUsize,
    queue: Option<Queue>,
    concurrent: usize,
}

impl Gate {
    pub(crate) fn new(starts: &Arc<StartQueue>, concurrent: usize, queue: Option<Queue>) -> Self {
        let default_length = concurrent.saturating_mul(QUEUE_FACTOR).min(QUEUED_MAX);
        Self {
            starts: starts.component(Limits {
                running: concurrent,
                waiting: queue.map_or(default_length, |queue| queue.length),
                is_explicit: queue.is_some(),
            }),
            streams: Arc::new(Semaphore::new(0)),
            streams_max: 0,
            probes: Arc::new(Semaphore::new(PROBES_MAX)),
            unattended: TaskTracker::new(),
            waiting_for_slots: AtomicUsize::new(0),
            waiting_for_memory: AtomicUsize::new(0),
            queue,
            concurrent,
        }
    }

    /// Allows this many open streams beside the running requests.
    pub(crate) fn with_streams(mut self, streams_max: usize) -> Self {
        self.streams_max = streams_max.min(Semaphore::MAX_PERMITS);
        self.streams.add_permits(self.streams_max);
        self
    }

    /// Called when a response begins before its body is complete. Without a length it may stay open for long, so it
    /// exchanges its permit for that of a stream, if one is free.
    pub(crate) fn begin_stream(&self, head: &HeaderMap, permit: &mut Entered) {
        if !head.contains_key(CONTENT_LENGTH)
            && let Some(stream) = Entered::beside_the_limit(&self.streams)
        {
            *permit = stream;
        }
    }

    /// A new, empty gate with the same limits.
    pub(crate) fn again(&self, starts: &Arc<StartQueue>) -> Self {
        Self::new(starts, self.concurrent, self.queue).with_streams(self.streams_max)
    }

    /// Whether the application chose its concurrency limit.
    pub(super) fn is_explicit(&self) -> bool {
        self.queue.is_some()
    }

    /// Whether uploads hold many sandboxes, or half of the concurrency limit or of the memory limit.
    pub(super) fn has_many_uploads(&self, shared: &Shared) -> bool {
        let uploads = shared.slow_clients.uploads();
        uploads >= UPLOADS_MAX.min(self.concurrent.div_ceil(2))
            || shared.resident.is_none()
                && uploads as u64 * shared.estimate.bytes() > shared.memory.limit() / 2
    }

    pub(super) fn has_room(&self) -> bool {
        self.queued() == 0 && !self.starts.is_full()
    }

    pub(crate) fn queued(&self) -> usize {
        self.starts.waiting() + self.waiting_for_sandboxes()
    }

    pub(crate) fn waiting_for_sandboxes(&self) -> usize {
        self.waiting_for_slots.load(Ordering::Relaxed)
            + self.waiting_for_memory.load(Ordering::Relaxed)
    }

    fn patience(&self, default: Duration) -> Duration {
        self.queue
            .map_or(default, |queue| queue.patience.min(FOREVER))
    }

    /// Admits a request, queueing it if necessary.
    ///
    /// # Errors
    /// [`HandleError::Busy`] or [`HandleError::NoMemory`] if it is shed.
    pub(crate) async fn enter(
        &self,
        shared: &Shared,
        origin: Origin,
        deadline: Instant,
    ) -> Result<(Entered, Option<StartPermit>), HandleError> {
        shared.cpu.record_arrival();
        if origin == Origin::Probe
            && let Some(entered) = Entered::beside_the_limit(&self.probes)
        {
            return Ok((entered, None));
        }
        let priority = match origin {
            Origin::External => Priority::New,
            _ => Priority::Accepted,
        };
        let (running, start) = match self.starts.try_start(priority) {
            Some(permits) => permits,
            None => in_box(|| self.wait_to_start(shared, priority, deadline)).await?,
        };
        let mut start = Some(start);
        if !shared.cpu.admit(&mut start, deadline).await {
            return Err(BUSY);
        }
        Ok((
            Entered {
                _running: Some(running),
                _other: None,
            },
            start,
        ))
    }

    async fn wait_to_start(
        &self,
        shared: &Shared,
        priority: Priority,
        deadline: Instant,
    ) -> Result<Permits, HandleError> {
        let may_shed = shared.cpu.may_run()
            && !shared.is_starting()
            && !(self.is_explicit() && self.waiting_for_sandboxes() > 0);
        let mut turn = pin!(self.starts.start(priority, may_shed));
        let (mut began, mut lacks_memory) = (Instant::now(), false);
        loop {
            let until =
                deadline.min(Instant::now() + EVICTION_INTERVAL.min(self.patience(QUEUE_WAIT_MAX)));
            let is_refused = match tokio::time::timeout_at(until, &mut turn).await {
                Ok(Some(permits)) => return Ok(permits),
                Ok(None) => true,
                Err(_) => until == deadline,
            };
            // Requests that wait for memory keep their permits, so the rest of their queue is here.
            lacks_memory |= self.waiting_for_memory.load(Ordering::Relaxed) > 0;
            let (patience, error) = match lacks_memory {
                true => (MEMORY_WAIT_MAX, NO_MEMORY),
                false if shared.resident.is_some() => (WORKER_WAIT_MAX, BUSY),
                false => (QUEUE_WAIT_MAX, BUSY),
            };
            if !shared.cpu.may_run() {
                began = until;
            } else if self.starts.is_full() || shared.resident.is_some() {
                self.evict_slow_clients(shared);
            }
            if is_refused || until >= began + self.patience(patience) {
                return Err(error);
            }
        }
    }

    /// Waits for the memory and the slots of a new sandbox. Only requests that have entered wait here, which bounds the queues.
    /// `since` is set when the first wait begins, for a caller that tries again.
    ///
    /// # Errors
    /// [`HandleError::NoMemory`] or [`HandleError::Busy`] if that takes too long.
    pub(crate) async fn sandbox(
        &self,
        shared: &Shared,
        origin: Origin,
        deadline: Instant,
        since: &mut Option<Instant>,
    ) -> Result<(SlotPermit, Option<Ticket>), HandleError> {
        let mut until = |default| {
            deadline.min(*since.get_or_insert_with(Instant::now) + self.patience(default))
        };
        let demand = Demand {
            estimate: &shared.estimate,
            reserve_bytes: shared.reserve_bytes,
            patience: self.patience(MEMORY_WAIT_MAX),
        };
        let memory = || Memory {
            used: shared.memory.used(),
            limit: shared.memory.limit(),
        };
        let ticket = match origin {
            _ if shared.memory.limit() == u64::MAX => None,
            Origin::Internal | Origin::Probe => Some(shared.admission.bypass(&demand)),
            Origin::External | Origin::Trigger => {
                let turn = shared.admission.admit(&demand, memory);
                let ticket = self
                    .wait(
                        shared,
                        &self.waiting_for_memory,
                        || until(MEMORY_WAIT_MAX),
                        pin!(turn),
                    )
                    .await;
                Some(ticket.ok_or(NO_MEMORY)?)
            }
        };
        let (pool, tenant, slots) = (&shared.host.pool, &shared.cpu.tenant, shared.image.slots());
        // A namespace's probes have a share of their own.
        let for_probe = || {
            let namespace = tenant
                .namespace_name()
                .filter(|_| origin == Origin::Probe)?;
            pool.try_take(
                &Tenant::application(format!("{namespace}/probes"), ""),
                slots,
            )
        };
        if let Some(room) = pool.try_take(tenant, slots).or_else(for_probe) {
            return Ok((room, ticket));
        }
        let turn = in_box(|| pool.take(tenant, slots));
        let room = self
            .wait(
                shared,
                &self.waiting_for_slots,
                || until(QUEUE_WAIT_MAX),
                turn,
            )
            .await;
        Ok((room.ok_or(BUSY)?, ticket))
    }

    /// Waits for all that a request needs to run in a sandbox of its own.
    ///
    /// # Errors
    /// As the single steps, and [`HandleError::Stopped`] if the container is killed meanwhile.
    pub(crate) async fn fresh(
        &self,
        shared: &Shared,
        origin: Origin,
        deadline: Instant,
    ) -> Result<Fresh, HandleError> {
        let admitted = shared.unless_killed(async {
            let (entered, start) = self.enter(shared, origin, deadline).await?;
            let start = start.filter(|_| origin != Origin::Trigger);
            let (room, ticket) = self.sandbox(shared, origin, deadline, &mut None).await?;
            Ok(Fresh {
                permits: (entered, room),
                start,
                ticket,
            })
        });
        admitted.await.ok_or(HandleError::Stopped)?
    }

    /// Waits for something that slow clients may hold.
    async fn wait<T>(
        &self,
        shared: &Shared,
        count: &AtomicUsize,
        until: impl FnOnce() -> Instant,
        mut turn: impl Future<Output = T> + Unpin,
    ) -> Option<T> {
        if let std::task::Poll::Ready(granted) = futures::poll!(&mut turn) {
            return Some(granted);
        }
        let (_counted, until) = (Counted::new(count), until());
        while Instant::now() < until {
            self.evict_slow_clients(shared);
            let next = until.min(Instant::now() + EVICTION_INTERVAL);
            if let Ok(granted) = tokio::time::timeout_at(next, &mut turn).await {
                return Some(granted);
            }
        }
        None
    }

    fn evict_slow_clients(&self, shared: &Shared) {
        let lag_max = self.queue.map_or(LAG_MAX, |_| EXPLICIT_LAG_MAX);
        let count = shared.slow_clients.evict(self.queued(), lag_max);
        if count > 0 {
            shared.note(&format!(
                "aborted the transfers of {count} slow clients, because other requests are waiting"
            ));
        }
    }
}
