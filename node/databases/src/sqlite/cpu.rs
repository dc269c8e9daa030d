//! Charges a connection's thread to the caller's CPU limit, and stops work that the caller has abandoned.

use crate::{Charge, Limits};
use euston_platform::{clock, process};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

const CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// The longest sleep before checking whether the caller still waits.
const SLEEP_MAX: Duration = Duration::from_millis(10);
pub(super) const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// After this much CPU time of a connection, its thread gets the low priority of CPU-bound guests.
const LOW_PRIORITY_AFTER: Duration = Duration::from_millis(250);
const NICENESS: i32 = 10;

pub(super) struct Throttle {
    pub(super) limits: Arc<dyn Limits>,
    pub(super) caller: Weak<Charge>,
    pub(super) lock_timeout: Duration,
    /// The CPU time of the thread, up to which it has been charged.
    charged: Duration,
    low_priority_at: Duration,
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
            lock_timeout: LOCK_TIMEOUT,
            charged: cpu_start,
            low_priority_at: cpu_start + LOW_PRIORITY_AFTER,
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

    /// Waits while the caller is over its CPU limit. `false` if it no longer waits for the result.
    pub(super) fn proceed(&mut self) -> bool {
        self.charge();
        while self.caller.strong_count() > 0 {
            let Some(pause) = self.limits.pause() else {
                self.checked = Instant::now();
                return true;
            };
            std::thread::sleep(pause.min(SLEEP_MAX));
        }
        false
    }

    pub(super) fn proceed_periodically(&mut self) -> bool {
        self.checked.elapsed() < CHECK_INTERVAL || self.proceed()
    }

    /// Backs off from a locked database. `false` gives up.
    pub(super) fn wait_for_lock(&mut self, attempt: i32) -> bool {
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
