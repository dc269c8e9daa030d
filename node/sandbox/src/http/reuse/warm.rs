//! Sandboxes that have room for a request, the one that was busy last on top: under little load few
//! stay warm, and the others end.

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
    /// All sandboxes of the container, with room or without.
    alive: TaskTracker,
    /// Notified when a sandbox gets room.
    pub(super) offered: tokio::sync::Notify,
}

#[derive(Default)]
struct State {
    /// Each is in here at most once, and there are at most as many as the container may run
    /// requests, since every one began with a request.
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

/// Where a request is put down for a sandbox.
#[derive(Default)]
pub(super) struct Slot {
    place: Mutex<Place>,
    /// How often the sandbox had a CPU since it last looked here.
    passes: AtomicU32,
    waker: AtomicWaker,
}

#[derive(Default)]
enum Place {
    /// The sandbox does not look for work, or somebody is about to bring some.
    #[default]
    Away,
    /// It waits in [`Warm`].
    Offered,
    Filled(Box<Job>),
    /// It takes nothing any more.
    Closed,
}

impl Slot {
    /// Puts a request down, or hands it back if the sandbox has gone.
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

    /// Takes a request away again that the sandbox did not come to.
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

    /// For the sandbox: the next request. Where it has room, it is `offered` to others; `None` says
    /// that there will be no more.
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

    /// Takes nothing any more; what was put down a moment ago is returned by [`Slot::take_back`].
    fn close(&self) {
        let mut place = self.place.lock();
        if !matches!(*place, Place::Filled(_)) {
            *place = Place::Closed;
        }
        drop(place);
        self.waker.wake();
    }

    /// For the sandbox that wants to end: a request came in the meantime, or none will.
    pub(super) fn leave(self: &Arc<Self>, warm: &Warm) -> Option<Box<Job>> {
        let job = self.take_back();
        if job.is_none() {
            self.end(warm);
        }
        job
    }

    /// The sandbox gets a CPU.
    pub(super) fn pass(&self) {
        self.passes.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether the sandbox computes, or is gone: had it only not been woken yet, a new one would
    /// have to wait for a CPU as well.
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
