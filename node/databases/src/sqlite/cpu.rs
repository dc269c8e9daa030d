//! Charges a connection's thread to the caller's CPU limit, and stops work that the caller has abandoned.

use super::turns::{self, TURNS};
use crate::{Charge, Limits};
use euston_platform::{clock, process};
use euston_shares::Permit;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

const CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// The longest sleep before checking whether the caller still waits.
const SLEEP_MAX: Duration = Duration::from_millis(10);
pub(super) const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// After this much CPU time of a connection, its thread gets the low priority of CPU-bound guests.
const LOW_PRIORITY_AFTER: Duration = Duration::from_millis(250);
const NICENESS: i32 = 10;
/// The CPU time that a statement gets without one of the [`turns`], and with each.
const WITHOUT_TURN: Duration = Duration::from_millis(1);
const TURN: Duration = Duration::from_millis(5);

pub(super) struct Throttle {
    pub(super) limits: Arc<dyn Limits>,
    pub(super) caller: Weak<Charge>,
    /// Stops work although the caller still waits.
    pub(super) is_stopped: Box<dyn Fn() -> bool + Send>,
    pub(super) lock_timeout: Duration,
    /// Statements share checks of the CPU limit, each of which is a system call.
    pub(super) is_in_script: bool,
    /// The CPU time of the thread, up to which it has been charged.
    charged: Duration,
    low_priority_at: Duration,
    /// During a statement, the CPU time at which it needs a new turn.
    turn_ends_at: Option<Duration>,
    turn: Option<Permit>,
    checked: Instant,
    blocked_since: Instant,
}

impl Throttle {
    /// `cpu_start` is the CPU time that the thread used before this connection.
    pub(super) fn new(limits: Arc<dyn Limits>, cpu_start: Duration) -> Self {
        let now = Instant::now();
        Self {
            limits,
            caller: Weak::new(),
            is_stopped: Box::new(|| false),
            lock_timeout: LOCK_TIMEOUT,
            is_in_script: false,
            charged: cpu_start,
            low_priority_at: cpu_start + LOW_PRIORITY_AFTER,
            turn_ends_at: None,
            turn: None,
            checked: now,
            blocked_since: now,
        }
    }

    /// Charges the CPU time of the calling thread since the last charge.
    pub(super) fn charge(&mut self) {
        let total = clock::thread_cpu_time();
        self.limits.charge_cpu(total.saturating_sub(self.charged));
        if (self.charged..total).contains(&self.low_priority_at) {
            // The CPU limit applies even if this has no effect.
            process::set_thread_niceness(NICENESS);
        }
        self.charged = total;
    }

    /// Charges further CPU time to another caller.
    pub(super) fn charge_to(&mut self, limits: Arc<dyn Limits>) {
        self.limits = limits;
        self.low_priority_at = self.charged + LOW_PRIORITY_AFTER;
    }

    pub(super) fn has_low_priority(&self) -> bool {
        self.charged > self.low_priority_at
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.caller.strong_count() > 0 && !(self.is_stopped)()
    }

    /// Waits while the caller is over its CPU limit. `false` if it no longer waits for the result.
    fn proceed(&mut self) -> bool {
        self.charge();
        while self.is_wanted() {
            let Some(pause) = self.limits.pause() else {
                self.checked = Instant::now();
                return true;
            };
            self.turn = None;
            std::thread::sleep(pause.min(SLEEP_MAX));
        }
        false
    }

    pub(super) fn proceed_periodically(&mut self) -> bool {
        self.checked.elapsed() < CHECK_INTERVAL || self.proceed() && self.renew_turn()
    }

    /// `false` if the caller no longer waits for the result.
    pub(super) fn begin_statement(&mut self) -> bool {
        let proceeds = match self.is_in_script && self.checked.elapsed() < CHECK_INTERVAL {
            true => self.is_wanted(),
            false => self.proceed(),
        };
        self.turn_ends_at = Some(self.charged + WITHOUT_TURN);
        proceeds
    }

    pub(super) fn end_statement(&mut self) {
        (self.turn_ends_at, self.turn) = (None, None);
    }

    fn renew_turn(&mut self) -> bool {
        if self.turn_ends_at.is_none_or(|end| self.charged < end) {
            return true;
        }
        let (had_turn, tenant) = (self.turn.take().is_some(), self.limits.tenant());
        self.turn = TURNS.try_acquire(&tenant, 1).or_else(|| {
            if had_turn {
                // Long statements occupy all CPUs, so requests go first.
                self.low_priority_at = self.low_priority_at.min(self.charged);
            }
            turns::wait(&tenant, || self.is_wanted())
        });
        self.turn_ends_at = Some(self.charged + TURN);
        self.turn.is_some()
    }

    /// Backs off from a locked database. `false` gives up.
    pub(super) fn wait_for_lock(&mut self, attempt: i32) -> bool {
        self.turn = None;
        if attempt == 0 {
            self.blocked_since = Instant::now();
        }
        std::thread::sleep((CHECK_INTERVAL * (attempt.unsigned_abs() + 1)).min(SLEEP_MAX));
        self.blocked_since.elapsed() < self.lock_timeout && self.proceed()
    }
}

impl Drop for Throttle {
    /// Closing may have rolled back a transaction or run a checkpoint.
    fn drop(&mut self) {
        self.charge();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Reservation;
    use euston_shares::Tenant;

    struct Namespace(&'static str);

    impl Limits for Namespace {
        fn reserve(&self, _: u64) -> Result<Reservation, String> {
            Ok(Box::new(()))
        }

        fn charge_cpu(&self, _: Duration) {}

        fn pause(&self) -> Option<Duration> {
            None
        }

        fn tenant(&self) -> Tenant {
            Tenant::namespace(self.0)
        }
    }

    /// A long statement, if it gets a turn at once. It has no caller, so it does not wait.
    fn compute(namespace: &'static str) -> Option<Throttle> {
        let mut throttle = Throttle::new(Arc::new(Namespace(namespace)), Duration::ZERO);
        throttle.begin_statement();
        throttle.charged += WITHOUT_TURN;
        throttle.renew_turn().then_some(throttle)
    }

    #[test]
    fn the_long_statements_of_a_namespace_leave_a_turn_for_another() {
        let mut running: Vec<_> = (0..10_000).map_while(|_| compute("greedy")).collect();
        assert!(compute("greedy").is_none() && compute("quiet").is_some());
        running[0].end_statement();
        assert!(compute("greedy").is_some());
    }
}
