//! What a request waits for before it runs: its container's concurrency limit, memory, and a slot of the node's pool.

use crate::admission::{Demand, Memory, Ticket};
use crate::container::Shared;
use crate::error::HandleError;
use crate::pool::SlotPermit;
use crate::runtime::FOREVER;
use crate::spec::Queue;
use http::HeaderMap;
use http::header::CONTENT_LENGTH;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

/// Queued requests for each one that may run. This absorbs bursts; beyond it, an early 503 is more
/// useful to the caller than a late response.
const QUEUE_FACTOR: usize = 4;
/// The default limit on waiting for a sandbox.
const QUEUE_WAIT_MAX: Duration = Duration::from_secs(5);
/// The `Retry-After` of a rejected request.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The default limit on waiting for memory. Few sandboxes of an interpreter fit a small memory
/// limit, so a burst takes many rounds.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(15);

/// Where a request comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    External,
    /// A component of the same container, which holds its own memory until it has the response.
    Internal,
}

/// Limits running and queued requests.
#[derive(Debug)]
pub(crate) struct Gate {
    running: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    streams_max: usize,
    /// Has a token for each handler whose caller has left.
    pub(crate) unattended: TaskTracker,
    waiting: AtomicUsize,
    waiting_for_memory: AtomicUsize,
    queue: Queue,
    pub(super) memory_patience: Duration,
    concurrent: usize,
}

impl Gate {
    pub(crate) fn new(concurrent: usize, queue: Option<Queue>) -> Self {
        Self {
            running: Arc::new(Semaphore::new(concurrent.min(Semaphore::MAX_PERMITS))),
            streams: Arc::new(Semaphore::new(0)),
            streams_max: 0,
            unattended: TaskTracker::new(),
            waiting: AtomicUsize::new(0),
            waiting_for_memory: AtomicUsize::new(0),
            queue: queue.unwrap_or(Queue {
                length: concurrent.saturating_mul(QUEUE_FACTOR),
                patience: QUEUE_WAIT_MAX,
            }),
            memory_patience: queue.map_or(MEMORY_WAIT_MAX, |queue| queue.patience.min(FOREVER)),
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
    pub(crate) fn begin_stream(&self, head: &HeaderMap, permit: &mut OwnedSemaphorePermit) {
        if !head.contains_key(CONTENT_LENGTH)
            && let Ok(stream) = Arc::clone(&self.streams).try_acquire_owned()
        {
            *permit = stream;
        }
    }

    /// A new, empty gate with the same limits.
    pub(crate) fn again(&self) -> Self {
        Self {
            memory_patience: self.memory_patience,
            ..Self::new(self.concurrent, Some(self.queue)).with_streams(self.streams_max)
        }
    }

    pub(crate) fn queued(&self) -> usize {
        self.waiting.load(Ordering::Relaxed) + self.waiting_for_memory.load(Ordering::Relaxed)
    }

    /// Admits a request, queueing it if necessary.
    ///
    /// # Errors
    /// [`HandleError::Busy`] if too many wait, or it waited too long.
    pub(crate) async fn enter(
        &self,
        deadline: Instant,
    ) -> Result<OwnedSemaphorePermit, HandleError> {
        if let Ok(permit) = Arc::clone(&self.running).try_acquire_owned() {
            return Ok(permit);
        }
        let permit = Arc::clone(&self.running).acquire_owned();
        let permit = async { permit.await.map_err(|_| HandleError::Stopped) };
        self.wait(deadline, permit).await
    }

    /// Waits until one more sandbox fits the container's memory limit, if it has one. Only requests that have entered wait
    /// here, which bounds the queue.
    ///
    /// # Errors
    /// [`HandleError::NoMemory`] if that takes too long.
    pub(crate) async fn memory(
        &self,
        shared: &Shared,
        origin: Origin,
        deadline: Instant,
    ) -> Result<Option<Ticket>, HandleError> {
        if shared.memory.limit() == u64::MAX {
            return Ok(None);
        }
        let demand = Demand {
            estimate: &shared.estimate,
            reserve_bytes: shared.reserve_bytes,
            patience: self.memory_patience,
        };
        if origin == Origin::Internal {
            return Ok(Some(shared.admission.bypass(&demand)));
        }
        let memory = || Memory {
            used: shared.memory.used(),
            limit: shared.memory.limit(),
        };
        let until = deadline.min(Instant::now() + self.memory_patience);
        let _counted = Counted::new(&self.waiting_for_memory, usize::MAX);
        let admitted =
            tokio::time::timeout_at(until, shared.admission.admit(&demand, memory)).await;
        admitted.map(Some).map_err(|_| HandleError::NoMemory {
            retry_after: RETRY_AFTER,
        })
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
    ) -> Result<((OwnedSemaphorePermit, SlotPermit), Option<Ticket>), HandleError> {
        tokio::select! {
            biased;
            () = shared.kill.cancelled() => Err(HandleError::Stopped),
            permits = async {
                let entered = self.enter(deadline).await?;
                let ticket = self.memory(shared, origin, deadline).await?;
                Ok(((entered, self.room(shared, deadline).await?), ticket))
            } => permits,
        }
    }

    /// Waits for the pool slots of an admitted request's sandbox.
    ///
    /// # Errors
    /// [`HandleError::Busy`] as above.
    pub(crate) async fn room(
        &self,
        shared: &Shared,
        deadline: Instant,
    ) -> Result<SlotPermit, HandleError> {
        let (host, slots) = (&shared.host, shared.image.slots());
        if let Some(room) = host.pool.try_take(&shared.holder, slots) {
            return Ok(room);
        }
        host.reclaim.notify_one();
        let room = async { Ok(host.pool.take(&shared.holder, slots).await) };
        self.wait(deadline, room).await
    }

    async fn wait<T>(
        &self,
        deadline: Instant,
        turn: impl Future<Output = Result<T, HandleError>>,
    ) -> Result<T, HandleError> {
        const BUSY: HandleError = HandleError::Busy {
            retry_after: RETRY_AFTER,
        };
        let _counted = Counted::new(&self.waiting, self.queue.length).ok_or(BUSY)?;
        let until = deadline.min(Instant::now() + self.queue.patience.min(FOREVER));
        let waited = tokio::time::timeout_at(until, turn).await;
        waited.unwrap_or(Err(BUSY))
    }
}

/// Decrements a count of waiting requests on drop.
pub(super) struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    pub(super) fn new(count: &'a AtomicUsize, max: usize) -> Option<Self> {
        let counted = Self(count);
        (count.fetch_add(1, Ordering::Relaxed) < max).then_some(counted)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
