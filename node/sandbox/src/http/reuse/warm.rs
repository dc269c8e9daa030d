//! The sandboxes that can take a request. The most recently used is chosen first, so that surplus
//! ones expire under light load.

use super::Job;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// The sandboxes of one container that have room.
#[derive(Default)]
pub(crate) struct Warm {
    state: Mutex<State>,
    /// All sandboxes of the container, including busy ones.
    alive: TaskTracker,
    /// Notified when a sandbox gets room.
    pub(super) offered: tokio::sync::Notify,
}

#[derive(Default)]
struct State {
    /// Each sandbox appears at most once. The container's concurrency limit bounds their number,
    /// because each started with a request.
    slots: Vec<Arc<Slot>>,
    closed: bool,
}

impl Warm {
    /// The next sandbox to try.
    pub(super) fn pop(&self) -> Option<Arc<Slot>> {
        self.state.lock().slots.pop()
    }

    /// Adds a sandbox, unless the container is closing.
    fn push(&self, slot: &Arc<Slot>) -> bool {
        let mut state = self.state.lock();
        if !state.closed {
            state.slots.push(Arc::clone(slot));
            self.offered.notify_one();
        }
        !state.closed
    }

    /// Held by each sandbox until it is gone.
    pub(super) fn token(&self) -> TaskTrackerToken {
        self.alive.token()
    }

    /// Waits until all sandboxes are gone.
    pub(crate) async fn gone(&self) {
        self.alive.close();
        self.alive.wait().await;
    }

    fn remove(&self, slot: &Arc<Slot>) {
        self.state.lock().slots.retain(|s| !Arc::ptr_eq(s, slot));
    }

    /// No more requests: sandboxes end when they have nothing left to do.
    pub(crate) fn close(&self) {
        let slots = {
            let mut state = self.state.lock();
            state.closed = true;
            std::mem::take(&mut state.slots)
        };
        for slot in slots {
            slot.close();
        }
    }
}

/// Hands one request at a time to a sandbox.
#[derive(Default)]
pub(super) struct Slot {
    place: Mutex<Place>,
    /// How often the sandbox has run since it last polled this slot.
    passes: AtomicU32,
    waker: AtomicWaker,
}

#[derive(Default)]
enum Place {
    /// The sandbox is not offering to take a request, or a sender is about to fill the slot.
    #[default]
    Away,
    /// It waits in [`Warm`].
    Offered,
    Filled(Box<Job>),
    /// It takes no more requests.
    Closed,
}

impl Slot {
    /// Stores a request, or returns it if the sandbox is no longer available.
    pub(super) fn fill(&self, job: Box<Job>) -> Result<(), Box<Job>> {
        let mut place = self.place.lock();
        if !matches!(*place, Place::Offered) {
            return Err(job);
        }
        *place = Place::Filled(job);
        drop(place);
        self.waker.wake();
        Ok(())
    }

    /// Takes back a request that the sandbox has not picked up.
    pub(super) fn take_back(&self) -> Option<Box<Job>> {
        let mut place = self.place.lock();
        match std::mem::take(&mut *place) {
            Place::Filled(job) => Some(job),
            other => {
                *place = other;
                None
            }
        }
    }

    /// Polls for the sandbox's next request; `None` means that there will be no more. With `offer`,
    /// lists the sandbox as available.
    pub(super) fn poll(
        self: &Arc<Self>,
        warm: &Warm,
        offer: bool,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Box<Job>>> {
        self.passes.store(0, Ordering::Relaxed);
        self.waker.register(cx.waker());
        let mut place = self.place.lock();
        match std::mem::take(&mut *place) {
            Place::Filled(job) => Poll::Ready(Some(job)),
            Place::Closed => {
                *place = Place::Closed;
                Poll::Ready(None)
            }
            Place::Away if offer => {
                *place = Place::Offered;
                drop(place);
                if warm.push(self) {
                    return Poll::Pending;
                }
                self.close();
                Poll::Ready(None)
            }
            other => {
                *place = other;
                Poll::Pending
            }
        }
    }

    /// Closes the slot. A request that was just stored stays, for [`Slot::take_back`].
    fn close(&self) {
        let mut place = self.place.lock();
        if !matches!(*place, Place::Filled(_)) {
            *place = Place::Closed;
        }
        drop(place);
        self.waker.wake();
    }

    /// Ends the slot, unless a request has arrived meanwhile, which is then returned.
    pub(super) fn leave(self: &Arc<Self>, warm: &Warm) -> Option<Box<Job>> {
        let job = self.take_back();
        if job.is_none() {
            self.end(warm);
        }
        job
    }

    /// Records that the sandbox runs.
    pub(super) fn pass(&self) {
        self.passes.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether the sandbox is computing or has terminated. If it merely has not been scheduled yet,
    /// a new sandbox would have to wait for a CPU too.
    pub(super) fn is_busy(&self) -> bool {
        self.passes.load(Ordering::Relaxed) > 1
    }

    /// The sandbox is gone.
    pub(super) fn end(self: &Arc<Self>, warm: &Warm) {
        self.passes.store(u32::MAX / 2, Ordering::Relaxed);
        self.close();
        warm.remove(self);
    }

    /// Makes the sandbox look again at what it has to do.
    pub(super) fn wake(&self) {
        self.waker.wake();
    }
}
