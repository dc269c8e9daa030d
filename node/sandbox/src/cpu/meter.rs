//! Polls a guest's future: measures its CPU time, enforces the container's CPU limit, schedules
//! CPU-heavy containers in turns, and tells the ticker that a guest is running.

use crate::cpu::budget::Budget;
use crate::cpu::credit::CpuCredit;
use crate::cpu::scheduler::{Share, Ticket};
use crate::cpu::start::{HOLD_MAX, StartPermit, StartQueue};
use crate::cpu::threads::{Lanes, MAY_RUN_INLINE};
use crate::cpu::ticker::Pulse;
use crate::spec::Permission;
use euston_platform::clock::thread_cpu_time;
use parking_lot::RwLock;
use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::time::Sleep;

/// Guests without permission to run ask for it again this often.
const ASK_AGAIN: Duration = Duration::from_millis(10);
/// Uninterrupted CPU time after which a guest counts as CPU-heavy even if no other runs, because it
/// competes with the node's own threads.
const LONG: Duration = Duration::from_millis(10);

/// CPU time of all sandboxes of one container, and what it may have.
#[derive(Debug)]
pub(crate) struct CpuAccount {
    used_nanos: AtomicU64,
    /// Changes when the container is resized; read for each slice that a guest runs.
    budget: RwLock<Option<Budget>>,
    appetite: CpuCredit,
    share: Arc<Share>,
    lanes: Arc<Lanes>,
    permission: Option<Arc<dyn Permission>>,
    /// The number of live [`Paused`] guards.
    pauses: AtomicU32,
    pub(crate) starts: StartQueue,
    /// Whether other containers had run recently at the end of its last slice.
    has_company: AtomicBool,
}

impl CpuAccount {
    /// An account for a container with this request and limit, in thousandths of a CPU.
    pub(crate) fn new(
        request_millis: Option<u32>,
        limit_millis: Option<u32>,
        lanes: &Arc<Lanes>,
        permission: Option<Arc<dyn Permission>>,
    ) -> Self {
        let now = Instant::now();
        Self {
            used_nanos: AtomicU64::new(0),
            budget: RwLock::new(budget(limit_millis, now)),
            appetite: CpuCredit::new(now),
            share: Arc::new(Share::new(request_millis)),
            lanes: Arc::clone(lanes),
            permission,
            pauses: AtomicU32::new(0),
            starts: StartQueue::new(lanes.workers),
            has_company: AtomicBool::new(true),
        }
    }

    fn may_run(&self) -> bool {
        self.pauses.load(Ordering::Relaxed) == 0
            && self.permission.as_ref().is_none_or(|p| p.is_given())
    }

    /// Changes request and limit from now on; debts under the old limit are forgiven.
    pub(crate) fn resize(&self, request_millis: Option<u32>, limit_millis: Option<u32>) {
        self.share.resize(request_millis);
        *self.budget.write() = budget(limit_millis, Instant::now());
    }

    pub(crate) fn used(&self) -> Duration {
        Duration::from_nanos(self.used_nanos.load(Ordering::Relaxed))
    }

    pub(crate) fn lanes(&self) -> &Arc<Lanes> {
        &self.lanes
    }

    /// Whether its guests wait for their turn, instead of running as soon as they can.
    pub(crate) fn takes_turns(&self) -> bool {
        if self.appetite.is_large() {
            self.appetite.eat(Instant::now(), Duration::ZERO, false);
        }
        self.appetite.is_large()
    }

    /// Takes note of a slice; `is_long` if its guest has been running for long.
    fn charge(&self, now: Instant, used: Duration, is_long: bool) {
        let nanos = u64::try_from(used.as_nanos()).unwrap_or(u64::MAX);
        self.used_nanos.fetch_add(nanos, Ordering::Relaxed);
        let has_company = self.lanes.company.meets(self.share.id(), now);
        self.has_company.store(has_company, Ordering::Relaxed);
        self.appetite.eat(now, used, is_long || has_company);
        if let Some(budget) = &*self.budget.read() {
            budget.charge(now, used);
        }
    }

    /// Whether its guests need short slices: to keep a lease or a limit, or to let other containers on the prompt threads respond.
    fn needs_short_slices(&self, in_turn: bool) -> bool {
        self.permission.is_some()
            || self.budget.read().is_some()
            || !in_turn && self.has_company.load(Ordering::Relaxed)
    }

    /// Adds CPU time that a host interface used on another thread.
    pub(crate) fn charge_host(&self, used: Duration) {
        self.charge(Instant::now(), used, false);
    }

    /// How long guests must pause because of the CPU limit, or because they may not run.
    pub(crate) fn pause(&self, now: Instant) -> Option<Duration> {
        if !self.may_run() {
            return Some(ASK_AGAIN);
        }
        self.budget.read().as_ref()?.wait(now)
    }
}

/// Keeps a container's guests and their SQL statements from running until it is dropped.
#[derive(Debug)]
pub struct Paused(Arc<CpuAccount>);

impl Paused {
    pub(crate) fn new(account: &Arc<CpuAccount>) -> Self {
        account.pauses.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(account))
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        self.0.pauses.fetch_sub(1, Ordering::Relaxed);
    }
}

fn budget(limit_millis: Option<u32>, now: Instant) -> Option<Budget> {
    limit_millis.map(|millis| Budget::new(millis, now))
}

thread_local! {
    /// The guest that runs on this thread was interrupted, and is not done.
    static INTERRUPTED: Cell<bool> = const { Cell::new(false) };
}

/// To be called when a guest's slice is over.
pub(crate) fn interrupted() {
    INTERRUPTED.set(true);
}

/// A guest's future with its meter.
pub(crate) struct Metered<F> {
    guest: Pin<Box<F>>,
    account: Arc<CpuAccount>,
    pulse: Arc<Pulse>,
    /// Armed while the container pays back CPU time.
    throttled: Option<Pin<Box<Sleep>>>,
    /// Its place in the order, while it waits for its turn.
    ticket: Option<Arc<Ticket>>,
    /// CPU time since it last paused by itself.
    unbroken: Duration,
    start: Option<StartPermit>,
}

impl<F: Future> Metered<F> {
    pub(crate) fn new(guest: F, account: Arc<CpuAccount>, pulse: Arc<Pulse>) -> Self {
        Self {
            guest: Box::pin(guest),
            account,
            pulse,
            throttled: None,
            ticket: None,
            unbroken: Duration::ZERO,
            start: None,
        }
    }

    /// Holds `permit` until the guest first blocks, or has computed for long.
    pub(crate) fn starting(mut self, permit: Option<StartPermit>) -> Self {
        self.start = permit;
        self
    }

    /// Resolves when the guest may run. `true` if that is a turn, which ends with [`FairScheduler::ran`].
    ///
    /// [`FairScheduler::ran`]: crate::cpu::scheduler::FairScheduler::ran
    fn turn(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        let Self {
            account,
            throttled,
            ticket,
            ..
        } = self;
        let turns = &account.lanes.turns;
        if let Some(mine) = &*ticket
            && !account.may_run()
        {
            turns.leave(mine);
            *ticket = None;
        }
        // A ticket is issued only within the CPU limit, so its holder needs no check.
        while ticket.is_none() {
            if let Some(sleep) = throttled {
                ready!(sleep.as_mut().poll(cx));
                *throttled = None;
            }
            match account.pause(Instant::now()) {
                Some(wait) => *throttled = Some(Box::pin(tokio::time::sleep(wait))),
                None => break,
            }
        }
        if let Some(mine) = &*ticket {
            if !turns.may_run(mine, cx.waker()) {
                return Poll::Pending;
            }
            *ticket = None;
            return Poll::Ready(true);
        }
        if !account.appetite.is_large() {
            return Poll::Ready(false);
        }
        *ticket = turns.ask(&account.share, cx.waker());
        match ticket {
            None => Poll::Ready(true),
            Some(_) => Poll::Pending,
        }
    }
}

impl<F> Drop for Metered<F> {
    fn drop(&mut self) {
        if let Some(ticket) = &self.ticket {
            self.account.lanes.turns.leave(ticket);
        }
    }
}

impl<F: Future> Future for Metered<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.get_mut();
        let in_turn = ready!(this.turn(cx));
        let mut turn = in_turn.then(|| Turn {
            account: &this.account,
            used: Duration::ZERO,
            over: false,
        });
        INTERRUPTED.set(false);
        let before = thread_cpu_time();
        let result = {
            let _running = this.pulse.running(this.account.needs_short_slices(in_turn));
            let may_run_inline = MAY_RUN_INLINE.replace(false);
            let result = this.guest.as_mut().poll(cx);
            MAY_RUN_INLINE.set(may_run_inline);
            result
        };
        let used = thread_cpu_time().saturating_sub(before);
        let now = Instant::now();
        let is_interrupted = result.is_pending() && INTERRUPTED.get();
        let unbroken = this.unbroken + used;
        this.unbroken = if is_interrupted {
            unbroken
        } else {
            Duration::ZERO
        };
        if !is_interrupted || unbroken > HOLD_MAX {
            this.start = None;
        }
        this.account.charge(now, used, unbroken > LONG);
        if let Some(turn) = &mut turn {
            turn.used = used;
            // Request the next turn now instead of at the next poll, so that the scheduler can
            // compare this guest with those that have smaller shares.
            if is_interrupted && this.account.pause(now).is_none() {
                this.ticket = turn.again(cx);
            }
        }
        result
    }
}

/// A running turn. It ends on drop, also if a host function panics.
struct Turn<'a> {
    account: &'a CpuAccount,
    used: Duration,
    over: bool,
}

impl Turn<'_> {
    /// Ends it, and asks for the next one.
    fn again(&mut self, cx: &Context<'_>) -> Option<Arc<Ticket>> {
        self.over = true;
        let turns = &self.account.lanes.turns;
        turns.ran(&self.account.share, self.used, Some(cx.waker()))
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if !self.over {
            let turns = &self.account.lanes.turns;
            turns.ran(&self.account.share, self.used, None);
        }
    }
}
