//! The queue in which a container's requests wait for a CPU and for their component's concurrency limit.
//!
//! Time-slicing dozens of requests makes each finish late, and multiplies the memory that competes for the caches. So a request
//! waits to start while enough others are runnable. One that blocks stops counting until it resumes. A queue that keeps growing
//! sheds load, by the rule of [`euston_shares::Backlog`].

mod pacer;
mod state;
#[cfg(test)]
mod tests;

pub(super) use state::{HOLD_MAX, HOLD_MIN};
pub(crate) use state::{Limits, Priority};

use crate::limits::MemoryAccount;
use parking_lot::{Mutex, MutexGuard};
use state::Key;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// How often paced requests are started while nothing else happens.
const PACING_TICK: Duration = Duration::from_millis(10);
/// The ticks without waiters after which pacing is over.
const PACING_TICKS: u32 = 50;

pub(crate) type Permits = (RunningPermit, StartPermit);
type State = state::State<oneshot::Sender<Permits>>;

#[derive(Debug)]
pub(crate) struct StartQueue {
    state: Mutex<State>,
    node_memory: Arc<MemoryAccount>,
    threads: Handle,
    /// Whether the pacing task runs. Changes only under the lock.
    is_pacing: AtomicBool,
}

impl StartQueue {
    pub(super) fn new(node_memory: Arc<MemoryAccount>, threads: Handle) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State::new()),
            node_memory,
            threads,
            is_pacing: AtomicBool::new(false),
        })
    }

    pub(super) fn set_cpus(self: &Arc<Self>, cpus: f64) {
        self.update(|state| state.set_cpus(cpus));
    }

    pub(crate) fn component(self: &Arc<Self>, limits: Limits) -> ComponentQueue {
        ComponentQueue {
            index: self.lock().add(limits),
            queue: Arc::clone(self),
        }
    }

    /// Counts a guest as runnable without a wait.
    pub(crate) fn force(self: &Arc<Self>) -> StartPermit {
        let mut state = self.lock();
        state.runnable += 1;
        state.resumed += 1;
        StartPermit {
            queue: Arc::clone(self),
            is_resumed: true,
        }
    }

    pub(super) fn computed(&self, used: Duration) {
        self.lock().computed(used);
    }

    /// Records a slice of a computation that follows a wait.
    pub(super) fn deferred(&self, used: Duration) {
        self.lock().pacer.compute(used);
    }

    /// The CPU time after which a guest returns its [`StartPermit`].
    pub(super) fn hold(&self) -> Duration {
        self.state.lock().hold()
    }

    pub(crate) fn is_cpu_bound(&self) -> bool {
        self.lock().is_cpu_bound()
    }

    /// Whether requests have recently waited while handlers compute for milliseconds after their I/O.
    pub(crate) fn defers_much(&self) -> bool {
        self.is_pacing.load(Relaxed) && self.state.lock().pacer.is_costly()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        state.advance(|| Instant::now().into_std());
        state
    }

    fn permits(self: &Arc<Self>, index: usize) -> Permits {
        (
            RunningPermit(Arc::clone(self), index),
            StartPermit {
                queue: Arc::clone(self),
                is_resumed: false,
            },
        )
    }

    /// Applies a change, and starts the requests that it allows.
    fn update<T>(self: &Arc<Self>, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        let result = change(&mut state);
        while let Some((index, waiter)) = state.start_next(|| self.node_memory.is_filling()) {
            // A waiter that has just left drops its permits here, which takes the lock.
            MutexGuard::unlocked(&mut state, || drop(waiter.send(self.permits(index))));
        }
        let begins_pacing = state.is_paced() && !self.is_pacing.swap(true, Relaxed);
        drop(state);
        if begins_pacing {
            self.threads.spawn(Arc::clone(self).pace());
        }
        result
    }

    async fn pace(self: Arc<Self>) {
        let mut left = PACING_TICKS;
        while left > 0 {
            tokio::time::sleep(PACING_TICK).await;
            self.update(|state| {
                left = if state.is_paced() {
                    PACING_TICKS
                } else {
                    left - 1
                };
                self.is_pacing.store(left > 0, Relaxed);
            });
        }
    }
}

/// One component's part of the queue.
#[derive(Debug)]
pub(crate) struct ComponentQueue {
    queue: Arc<StartQueue>,
    index: usize,
}

impl ComponentQueue {
    pub(crate) fn try_start(&self, priority: Priority) -> Option<Permits> {
        let Self { queue, index } = self;
        let mut state = queue.lock();
        let is_next = priority == Priority::Accepted || state.waiting(*index) == 0;
        let starts =
            is_next && state.try_start(*index, priority, || queue.node_memory.is_filling());
        drop(state);
        starts.then(|| queue.permits(*index))
    }

    /// Waits until the request may start; `None` if it is refused. The caller bounds the wait. A cancelled request never starts.
    pub(crate) async fn start(&self, priority: Priority, may_shed: bool) -> Option<Permits> {
        let ((waiter, permits), now) = (oneshot::channel(), Instant::now().into_std());
        let (key, refused) = self
            .queue
            .update(|state| state.enqueue(self.index, priority, may_shed, now, waiter));
        drop(refused);
        let queued = Queued(self, key?);
        let permits = permits.await.ok();
        std::mem::forget(queued);
        permits
    }

    pub(crate) fn waiting(&self) -> usize {
        self.queue.state.lock().waiting(self.index)
    }

    /// Whether its concurrency limit is reached.
    pub(crate) fn is_full(&self) -> bool {
        self.queue
            .state
            .lock()
            .is_full(self.index, || self.queue.node_memory.is_filling())
    }
}

impl Drop for ComponentQueue {
    fn drop(&mut self) {
        self.queue.state.lock().remove(self.index);
    }
}

/// Removes a cancelled request from the queue.
struct Queued<'a>(&'a ComponentQueue, Key);

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.0
            .queue
            .update(|state| state.dequeue(self.0.index, self.1));
    }
}

/// Counts a request towards its component's concurrency limit.
#[derive(Debug)]
pub(crate) struct RunningPermit(Arc<StartQueue>, usize);

impl Drop for RunningPermit {
    fn drop(&mut self) {
        self.0.update(|state| state.end(self.1));
    }
}

/// Counts a guest as runnable.
#[derive(Debug)]
pub(crate) struct StartPermit {
    queue: Arc<StartQueue>,
    is_resumed: bool,
}

impl Drop for StartPermit {
    fn drop(&mut self) {
        self.queue.update(|state| {
            state.runnable -= 1;
            state.resumed -= usize::from(self.is_resumed);
        });
    }
}
