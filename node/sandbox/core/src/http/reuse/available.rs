//! The sandboxes that can take a request. The most recently used is chosen first, so that surplus
//! ones expire under light load.

use super::Job;
use super::driver::Driver;
use crate::cpu::pool;
use crate::http::NEAR_CANDIDATES;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::task::Poll;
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
    /// The next sandbox to try, preferably one that this thread can poll at once.
    pub(super) fn pop(&self) -> Option<Arc<Slot>> {
        let slots = &mut self.state.lock().slots;
        let newest = slots.len().checked_sub(1)?;
        let here = pool::current_id();
        let recent = slots.iter().rev().take(NEAR_CANDIDATES).enumerate();
        let cost = |slot: &Slot| {
            let is_elsewhere = slot.thread.load(Ordering::Relaxed) != here;
            (slot.driver.is_claimed(), is_elsewhere)
        };
        let (older, _) = recent.min_by_key(|(_, slot)| cost(slot))?;
        Some(slots.remove(newest - older))
    }

    /// Adds a sandbox, unless the container is closing.
    fn push(&self, slot: &Arc<Slot>) -> bool {
        let mut state = self.state.lock();
        if !state.closed {
            slot.thread.store(pool::current_id(), Ordering::Relaxed);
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
    mailbox: Mutex<Mailbox>,
    /// How often the sandbox has run since it last polled this slot.
    passes: AtomicU32,
    /// The thread that last offered it.
    thread: AtomicUsize,
    pub(super) driver: Arc<Driver>,
}

#[derive(Default)]
enum Mailbox {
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
        let mut mailbox = self.mailbox.lock();
        if !matches!(*mailbox, Mailbox::Offered) {
            return Err(job);
        }
        *mailbox = Mailbox::Filled(job);
        drop(mailbox);
        self.driver.notify();
        Ok(())
    }

    pub(super) fn is_filled(&self) -> bool {
        matches!(*self.mailbox.lock(), Mailbox::Filled(_))
    }

    /// Takes back a request that the sandbox has not picked up.
    pub(super) fn take_back(&self) -> Option<Box<Job>> {
        let mut mailbox = self.mailbox.lock();
        match std::mem::take(&mut *mailbox) {
            Mailbox::Filled(job) => Some(job),
            other => {
                *mailbox = other;
                None
            }
        }
    }

    /// Polls for the sandbox's next request; `None` means that there will be no more. With `offer`,
    /// lists the sandbox as available. A change notifies its driver.
    pub(super) fn poll(self: &Arc<Self>, warm: &Warm, offer: bool) -> Poll<Option<Box<Job>>> {
        self.passes.store(0, Ordering::Relaxed);
        let mut mailbox = self.mailbox.lock();
        match std::mem::take(&mut *mailbox) {
            Mailbox::Filled(job) => Poll::Ready(Some(job)),
            Mailbox::Closed => {
                *mailbox = Mailbox::Closed;
                Poll::Ready(None)
            }
            Mailbox::Away if offer => {
                *mailbox = Mailbox::Offered;
                drop(mailbox);
                if warm.push(self) {
                    return Poll::Pending;
                }
                self.close();
                Poll::Ready(None)
            }
            other => {
                *mailbox = other;
                Poll::Pending
            }
        }
    }

    /// Closes the slot. A request that was just stored stays, for [`Slot::take_back`].
    pub(super) fn close(&self) {
        let mut mailbox = self.mailbox.lock();
        if matches!(*mailbox, Mailbox::Filled(_) | Mailbox::Closed) {
            return;
        }
        *mailbox = Mailbox::Closed;
        drop(mailbox);
        self.driver.notify();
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
}
