//! Lets several tasks take turns in polling one sandbox's future.
//!
//! A request's own task polls the sandbox while that handles the request, which saves two wake-ups. Everything else, such as a guest
//! that resumes after a call, is left to a background task.

use crate::cpu::account::CpuAccount;
use crate::cpu::task::{self, Step};
use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// A task has the right to poll.
const CLAIMED: u8 = 1;
/// The future was woken since it was last polled.
const WOKEN: u8 = 2;

/// Also the future's waker.
#[derive(Default)]
pub(super) struct Driver {
    /// `None` before the start and after the end. Locked only with a claim.
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    flags: AtomicU8,
    background: AtomicWaker,
}

impl Driver {
    /// Polls `future` here if that is allowed, and spawns the background task unless it is finished by then.
    pub(super) fn start(self: Arc<Self>, cpu: &Arc<CpuAccount>, future: BoxFuture<'static, ()>) {
        *self.future.lock() = Some(future);
        if self.claim_inline(cpu).is_some_and(Claim::poll) {
            return;
        }
        let owner = Owner(self);
        let background = poll_fn(move |cx| owner.poll(cx));
        drop(task::spawn(Arc::clone(cpu), background));
    }

    /// The right to poll in the current task, if that is allowed and no other task has it.
    pub(super) fn claim_inline<'a>(self: &'a Arc<Self>, cpu: &CpuAccount) -> Option<Claim<'a>> {
        task::may_run_inline(cpu).then(|| self.claim(0))?
    }

    /// Also sets `flags`, which reach the holder if the claim fails.
    fn claim(self: &Arc<Self>, flags: u8) -> Option<Claim<'_>> {
        let before = self.flags.fetch_or(CLAIMED | flags, Ordering::AcqRel);
        (before & CLAIMED == 0).then(|| Claim(self))
    }

    pub(super) fn is_claimed(&self) -> bool {
        self.flags.load(Ordering::Relaxed) & CLAIMED != 0
    }

    /// Whether the future was woken during the poll in progress.
    pub(super) fn is_woken(&self) -> bool {
        self.flags.load(Ordering::Acquire) & WOKEN != 0
    }

    /// Forgets wake-ups. The caller then polls everything that may have caused one.
    pub(super) fn clear_wake_ups(&self) {
        self.flags.fetch_and(!WOKEN, Ordering::AcqRel);
    }

    /// Has the future polled again.
    pub(super) fn notify(&self) {
        if self.flags.fetch_or(WOKEN, Ordering::AcqRel) & CLAIMED == 0 {
            self.background.wake();
        }
    }
}

impl Wake for Driver {
    fn wake(self: Arc<Self>) {
        self.notify();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.notify();
    }
}

/// The right to poll. On drop, it passes wake-ups on to the background task.
pub(super) struct Claim<'a>(&'a Arc<Driver>);

impl Claim<'_> {
    /// Polls once. Returns whether the future is finished.
    pub(super) fn poll(self) -> bool {
        let driver = self.0;
        let mut slot = driver.future.lock();
        let Some(future) = &mut *slot else {
            return true;
        };
        driver.clear_wake_ups();
        let waker = Waker::from(Arc::clone(driver));
        let step = task::step(future.as_mut(), &mut Context::from_waker(&waker));
        let is_finished = matches!(step, Step::Finished { .. });
        if is_finished {
            *slot = None;
            // The background task must end too.
            driver.notify();
        }
        is_finished
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        if self.0.flags.fetch_and(!CLAIMED, Ordering::AcqRel) & WOKEN != 0 {
            self.0.background.wake();
        }
    }
}

/// The background task's handle. The future refers to its driver, so it is dropped with this even if it is unfinished.
struct Owner(Arc<Driver>);

impl Owner {
    fn poll(&self, cx: &Context<'_>) -> Poll<()> {
        self.0.background.register(cx.waker());
        match self.0.claim(WOKEN).is_some_and(Claim::poll) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        let future = self.0.future.lock().take();
        drop(future);
    }
}
