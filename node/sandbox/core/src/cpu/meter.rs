//! Polls a guest's future: waits until its container may run, measures the slice, and charges it.

use super::account::CpuAccount;
use super::batch;
use super::class::{Class, Sample};
use super::file_calls::{self, FileCall};
use super::rounds::{Wait, Work};
use super::scheduler::Ticket;
use super::slice::{self, Slice};
use super::start::{HOLD_MAX, HOLD_MIN, StartPermit};
use crate::process::Process;
use euston_platform::activity;
use parking_lot::Mutex;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::time::Sleep;

/// CPU time without blocking after which a request counts as a computation. With cold caches, a new sandbox alone takes half of it.
const COMPUTATION_MIN: Duration = Duration::from_millis(1);
/// The least CPU time after a wait that the start queue counts as deferred work.
const DEFERRED_MIN: Duration = Duration::from_micros(500);
/// CPU time without blocking after which a guest competes with the node's own threads, even if no other container runs.
const CONTENDED_MIN: Duration = Duration::from_millis(10);
/// A slice that waited for a CPU this long, and for half of its CPU time, was starved.
const STARVED_MIN: Duration = Duration::from_micros(200);

/// A guest's future with its meter.
pub(crate) struct Metered<F> {
    guest: Pin<Box<F>>,
    account: Arc<CpuAccount>,
    /// Armed while the container pays back CPU time.
    throttled: Option<Pin<Box<Sleep>>>,
    /// Set while it waits for a turn on the low-priority threads.
    ticket: Option<Arc<Ticket>>,
    /// Set while it waits for a round on the request threads.
    round: Option<Wait>,
    /// CPU time since it last blocked.
    unbroken: Duration,
    /// When that computation began.
    resumed: Option<Instant>,
    serves_requests: bool,
    process: Option<Arc<Process>>,
    start: Option<StartPermit>,
    inbox: Option<Inbox>,
    /// It has blocked since its last request began.
    has_blocked: bool,
    file_call: Option<FileCall>,
}

/// Tells the meter of a reused sandbox that a request has begun in the current slice.
#[derive(Clone, Default)]
pub(crate) struct Inbox(Arc<Mutex<Option<Begun>>>);

/// A request's permit, and whether earlier requests may resume in the same slices.
type Begun = (Option<StartPermit>, bool);

impl Inbox {
    pub(crate) fn put(&self, start: Option<StartPermit>, has_others: bool) {
        let _earlier = self.0.lock().replace((start, has_others));
    }
}

/// The permission to run one slice.
struct Grant {
    now: Instant,
    /// It is a turn of the low-priority threads' scheduler.
    is_turn: bool,
}

impl<F: Future> Metered<F> {
    pub(crate) fn new(guest: F, account: Arc<CpuAccount>) -> Self {
        Self::boxed(Box::pin(guest), account)
    }

    pub(crate) fn boxed(guest: Pin<Box<F>>, account: Arc<CpuAccount>) -> Self {
        Self {
            guest,
            account,
            throttled: None,
            ticket: None,
            round: None,
            unbroken: Duration::ZERO,
            resumed: None,
            serves_requests: false,
            process: None,
            start: None,
            inbox: None,
            has_blocked: false,
            file_call: None,
        }
    }

    /// Marks the guest as an HTTP handler. It counts as runnable, at first with `permit`, unless it blocks or has computed for long.
    pub(crate) fn serving(mut self, permit: Option<StartPermit>) -> Self {
        self.serves_requests = true;
        self.start = permit;
        self
    }

    /// Marks the guest as a command. Once it listens, it is classified like a handler, with each input from a socket as a request.
    pub(crate) fn command(mut self, process: Arc<Process>) -> Self {
        self.process = Some(process);
        self
    }

    pub(crate) fn with_inbox(mut self, inbox: Inbox) -> Self {
        self.inbox = Some(inbox);
        self
    }

    /// Called when the guest has to wait for a CPU.
    fn count_as_runnable(&mut self) {
        let starts = &self.account.starts;
        if !self.serves_requests || self.unbroken > HOLD_MIN && self.unbroken > starts.hold() {
            self.start = None;
        } else if self.start.is_none() {
            self.start = Some(starts.force());
        }
    }

    fn poll_grant(&mut self, cx: &mut Context<'_>) -> Poll<Grant> {
        let account = &*self.account;
        let turns = &account.lanes.turns;
        if let Some(ticket) = self.ticket.take_if(|_| !account.may_run()) {
            turns.leave(&ticket);
        }
        // A ticket is issued only within the CPU limit, so its holder needs no check.
        if let Some(ticket) = &self.ticket {
            if !turns.may_run(ticket, cx.waker()) {
                return Poll::Pending;
            }
            self.ticket = None;
            let (now, is_turn) = (Instant::now(), true);
            return Poll::Ready(Grant { now, is_turn });
        }
        loop {
            if let Some(sleep) = &mut self.throttled {
                ready!(sleep.as_mut().poll(cx));
                self.throttled = None;
            }
            if let Some(round) = &mut self.round {
                let _ = ready!(Pin::new(round).poll(cx));
                self.round = None;
            }
            let now = Instant::now();
            if let Some(wait) = account.pause(now) {
                self.throttled = Some(Box::pin(tokio::time::sleep(wait)));
                continue;
            }
            let is_turn = account.has_low_priority();
            if is_turn {
                self.ticket = turns.ask(&account.share, cx.waker());
                if self.ticket.is_some() {
                    return Poll::Pending;
                }
            } else {
                self.round = account.enter_round(Work::Begun);
                if self.round.is_some() {
                    continue;
                }
            }
            return Poll::Ready(Grant { now, is_turn });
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
        let Poll::Ready(Grant { now, is_turn }) = this.poll_grant(cx) else {
            this.count_as_runnable();
            return Poll::Pending;
        };
        this.file_call = None;
        let account = &*this.account;
        let mut turn = is_turn.then(|| Turn {
            account,
            used: Duration::ZERO,
            over: false,
        });
        let slice = Slice::begin(now);
        let result = {
            let is_short = account.needs_short_slices(is_turn);
            let _running = account.lanes.pulse.running(is_short);
            let _recorded = activity::enter(account.activity_tag);
            this.guest.as_mut().poll(cx)
        };
        let elapsed = slice.end();
        let (now, used) = (elapsed.end, elapsed.cpu);
        batch::record(account, used);
        let is_interrupted = result.is_pending() && slice::was_interrupted();
        if file_calls::take() && result.is_pending() && !is_interrupted {
            this.file_call = Some(
                account
                    .file_calls
                    .begin(&account.lanes.blocking, &account.tenant),
            );
        }
        if let Some((start, has_others)) =
            this.inbox.as_ref().and_then(|inbox| inbox.0.lock().take())
        {
            (this.start, this.has_blocked, this.unbroken) = (start, has_others, Duration::ZERO);
        }
        if this.unbroken.is_zero() {
            this.resumed = Some(now);
        }
        let is_server = this.process.as_ref().is_some_and(|one| one.is_server());
        let unbroken = since_input(this.unbroken, used, elapsed.inputs * u32::from(is_server));
        this.unbroken = unbroken * u32::from(is_interrupted);
        if this.serves_requests && this.has_blocked && (DEFERRED_MIN..HOLD_MAX).contains(&unbroken)
        {
            account.starts.deferred(used);
        }
        if !is_interrupted {
            if this.serves_requests && unbroken > HOLD_MIN / 8 {
                account.starts.computed(unbroken);
            }
            (this.start, this.has_blocked) = (None, true);
        }
        let sample = Sample {
            used,
            overhead: elapsed.overhead * u32::from(!is_turn),
            is_computation: !(this.serves_requests || is_server) || unbroken > COMPUTATION_MIN,
            is_contended: unbroken > CONTENDED_MIN,
        };
        let class = account.charge(now, sample);
        if let Some(turn) = &mut turn {
            turn.used = used;
            if class == Class::Computing && elapsed.wall - used > STARVED_MIN.max(used / 2) {
                account.lanes.contention.record_starvation(now);
            }
            // Request the next turn now instead of at the next poll, so that the scheduler can
            // compare this guest with those that have smaller shares.
            if is_interrupted && account.pause(now).is_none() {
                // With equal turns, paced requests would all end together, and their successors would wait for I/O together.
                let is_paced = this.has_blocked
                    && account.starts.defers_much()
                    && unbroken < account.starts.hold();
                this.ticket = turn.again(cx, this.resumed.filter(|_| is_paced));
            }
        } else if class == Class::Busy {
            account.charge_round(used);
        }
        drop(turn);
        if is_interrupted {
            this.count_as_runnable();
        }
        result
    }
}

/// The CPU time of a guest's current piece of work, after a slice. A busy server never blocks, so its inputs divide the work.
fn since_input(before: Duration, used: Duration, inputs: u32) -> Duration {
    used.checked_div(inputs).unwrap_or(before + used)
}

/// A running turn. It ends on drop, also if a host function panics.
struct Turn<'a> {
    account: &'a CpuAccount,
    used: Duration,
    over: bool,
}

impl Turn<'_> {
    /// Ends it, and asks for the next one.
    fn again(&mut self, cx: &Context<'_>, resumed: Option<Instant>) -> Option<Arc<Ticket>> {
        self.over = true;
        let turns = &self.account.lanes.turns;
        turns.ran(&self.account.share, self.used, Some((cx.waker(), resumed)))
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
