//! Queues requests whose sandboxes do not fit the container's memory limit together.
//!
//! A sandbox starts when its expected size fits beside those that run. If it then needs more than is free, it pauses until
//! another one ends. When all are paused, the last one fails, so that the others can finish.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// The part of the limit, as a divisor, that admission leaves free for sandboxes that outgrow their estimate.
const HEADROOM_DIVISOR: u64 = 8;

/// The expected size of one component's sandboxes: a moving average of those that have ended.
#[derive(Debug)]
pub(crate) struct Estimate(AtomicU64);

impl Estimate {
    pub(crate) fn new(initial_bytes: u64) -> Arc<Self> {
        Arc::new(Self(AtomicU64::new(initial_bytes)))
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The container's memory at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Memory {
    pub(crate) used: u64,
    pub(crate) limit: u64,
}

#[derive(Debug, Default)]
struct State {
    running: usize,
    /// The sum of their estimates.
    expected: u64,
    /// Running sandboxes that wait to grow.
    paused: usize,
    /// Requests in the queue.
    queued: usize,
    /// The component whose request waits at the head of the queue.
    blocked: Weak<Estimate>,
}

impl State {
    fn admits(&self, bytes: u64, Memory { used, limit }: Memory) -> bool {
        let needed = used.max(self.expected).saturating_add(bytes);
        self.running == 0 || (self.paused == 0 && needed <= limit - limit / HEADROOM_DIVISOR)
    }
}

/// Shared by all components of a container.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    state: Mutex<State>,
    /// Held by the request at the head of the queue; tokio's mutex is fair.
    head: tokio::sync::Mutex<()>,
    released: Notify,
    /// Notified when memory is short, so that idle sandboxes end.
    pub(crate) pressure: Notify,
}

/// What a request asks for.
pub(crate) struct Demand<'a> {
    pub(crate) estimate: &'a Arc<Estimate>,
    /// Left free for calls to the container's other components, which do not queue.
    pub(crate) reserve_bytes: u64,
    /// How long the sandbox may wait to grow.
    pub(crate) patience: Duration,
}

impl Admission {
    /// Admits a sandbox whether or not it fits.
    pub(crate) fn bypass(self: &Arc<Self>, demand: &Demand<'_>) -> Ticket {
        self.ticket(&mut self.state.lock(), demand)
    }

    fn ticket(self: &Arc<Self>, state: &mut State, demand: &Demand<'_>) -> Ticket {
        let bytes = demand.estimate.bytes();
        state.running += 1;
        state.expected += bytes;
        Ticket {
            admission: Arc::clone(self),
            estimate: Arc::clone(demand.estimate),
            bytes,
            patience: demand.patience,
        }
    }

    /// Admits a sandbox when it fits, in order of arrival. The caller bounds the wait.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        demand: &Demand<'_>,
        memory: impl Fn() -> Memory,
    ) -> Ticket {
        let fits =
            |state: &State| state.admits(demand.estimate.bytes() + demand.reserve_bytes, memory());
        let _queued = {
            let mut state = self.state.lock();
            // Under load, requests that all took `head` would keep waiting for each other although memory is free.
            if state.queued == 0 && fits(&state) {
                return self.ticket(&mut state, demand);
            }
            state.queued += 1;
            Queued(self)
        };
        let _head = Head {
            admission: self,
            _lock: self.head.lock().await,
        };
        loop {
            let released = self.released.notified();
            if fits(&self.state.lock()) {
                return self.bypass(demand);
            }
            self.state.lock().blocked = Arc::downgrade(demand.estimate);
            self.pressure.notify_waiters();
            released.await;
        }
    }
}

/// Held by each request in the queue.
struct Queued<'a>(&'a Admission);

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.0.state.lock().queued -= 1;
    }
}

/// Held by the request at the head of the queue.
struct Head<'a> {
    admission: &'a Admission,
    _lock: tokio::sync::MutexGuard<'a, ()>,
}

impl Drop for Head<'_> {
    fn drop(&mut self) {
        self.admission.state.lock().blocked = Weak::new();
    }
}

/// Why a sandbox cannot grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stalled {
    /// No other request holds memory.
    Alone,
    /// Other requests hold the memory.
    Contended,
}

/// An admitted sandbox. Drop it after the sandbox's memory is released.
#[derive(Debug)]
pub(crate) struct Ticket {
    admission: Arc<Admission>,
    estimate: Arc<Estimate>,
    bytes: u64,
    patience: Duration,
}

impl Ticket {
    /// Calls `take` whenever another sandbox ends, until it succeeds.
    pub(crate) async fn grow(&self, take: impl Fn() -> bool) -> Result<(), Stalled> {
        let admission = &*self.admission;
        let deadline = tokio::time::Instant::now() + self.patience;
        loop {
            let released = {
                let mut state = admission.state.lock();
                if take() {
                    return Ok(());
                } else if state.running == 1 {
                    return Err(Stalled::Alone);
                } else if state.paused + 1 >= state.running {
                    return Err(Stalled::Contended);
                }
                state.paused += 1;
                admission.released.notified()
            };
            admission.pressure.notify_waiters();
            let woken = tokio::time::timeout_at(deadline, released).await;
            woken.map_err(|_| Stalled::Contended)?;
        }
    }

    /// The container's admitted sandboxes, including this one.
    pub(crate) fn running(&self) -> u64 {
        self.admission.state.lock().running as u64
    }

    /// Whether a request waits for memory and cannot use this sandbox instead.
    pub(crate) fn blocks_others(&self) -> bool {
        let state = self.admission.state.lock();
        let blocked = state.blocked.upgrade();
        state.paused > 0 || blocked.is_some_and(|other| !Arc::ptr_eq(&other, &self.estimate))
    }

    /// Records the size that the sandbox reached.
    pub(crate) fn finish(self, bytes: u64) {
        let average = (self.estimate.bytes() * 3 + bytes) / 4;
        self.estimate.0.store(average, Ordering::Relaxed);
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut state = self.admission.state.lock();
        state.running -= 1;
        state.expected -= self.bytes;
        // Every paused sandbox tries again, and counts itself again if it has to.
        state.paused = 0;
        self.admission.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::sync::atomic::AtomicBool;

    #[tokio::test]
    async fn a_request_that_fits_waits_only_behind_queued_ones() {
        let admission = Arc::new(Admission::default());
        let (small, large) = (Estimate::new(1), Estimate::new(100));
        let [small, large] = [&small, &large].map(|estimate| Demand {
            estimate,
            reserve_bytes: 0,
            patience: Duration::ZERO,
        });
        let admit = |demand| {
            Box::pin(admission.admit(demand, || Memory {
                used: 0,
                limit: 100,
            }))
        };
        let _running = admit(&small).await;
        let mut queued = admit(&large);
        assert!(futures::poll!(&mut queued).is_pending());
        assert!(futures::poll!(admit(&small)).is_pending());
        drop(queued);
        let _head = admission.head.lock().await;
        assert!(futures::poll!(admit(&small)).is_ready());
    }

    #[tokio::test]
    async fn of_sandboxes_that_wait_for_each_other_the_last_fails() {
        let (admission, estimate) = (Arc::new(Admission::default()), Estimate::new(1));
        let demand = Demand {
            estimate: &estimate,
            reserve_bytes: 0,
            patience: Duration::from_secs(60),
        };
        let (first, second) = (admission.bypass(&demand), admission.bypass(&demand));
        let free = AtomicBool::new(false);
        let mut growing = pin!(first.grow(|| free.load(Ordering::Relaxed)));
        assert!(futures::poll!(&mut growing).is_pending());
        let new = admission.admit(&demand, || Memory {
            used: 2,
            limit: 100,
        });
        assert!(
            futures::poll!(pin!(new)).is_pending(),
            "running sandboxes come first"
        );

        let last = futures::poll!(pin!(second.grow(|| false)));
        assert_eq!(last, Err(Stalled::Contended).into());
        free.store(true, Ordering::Relaxed);
        drop(second);
        assert_eq!(growing.await, Ok(()));
        assert_eq!(first.grow(|| false).await, Err(Stalled::Alone));
    }
}
