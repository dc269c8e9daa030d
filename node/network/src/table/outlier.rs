//! Outlier detection: an endpoint that fails far more often than another is ejected, and gets only occasional trial requests.
//!
//! Each node decides from the requests that it sends. Failures that all endpoints have alike eject none.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

/// An outlier has failed this many of its last 8 requests, plus twice the rate of a peer's last 32.
const FAILURES_MIN: u32 = 4;
/// The pause before a trial doubles from a second up to this.
const PAUSE_MAX: Duration = Duration::from_secs(16);
/// A trial also waits until the endpoint was skipped this often, which keeps trials under 2 % of the requests.
const SKIPS_PER_TRIAL: u32 = 64;
/// After this long it is due regardless.
const EJECTION_MAX: Duration = Duration::from_secs(60);

/// The kinds are compared separately, so that overloaded peers do not excuse a trapping endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    Error,
    Overload,
}

/// The recent results of one endpoint.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// Whether the history has a failure. Otherwise requests take no lock.
    has_failed: AtomicBool,
    history: Mutex<History>,
}

#[derive(Debug, Default)]
struct History {
    /// By [`Fault`], a bit for each request. The lowest is the newest.
    faults: [u32; 2],
    /// Trials since the history was last free of failures.
    trials: u32,
    ejection: Option<Ejection>,
}

#[derive(Debug)]
struct Ejection {
    cause: Fault,
    /// Its start, or the last trial.
    since: Instant,
    skips: u32,
}

impl Health {
    pub(super) fn is_ejected(&self) -> bool {
        self.has_failed.load(Relaxed) && self.history.lock().ejection.is_some()
    }

    /// Decides whether an ejected endpoint gets the request whose turn it has.
    pub(super) fn begin_trial(&self, now: Instant) -> bool {
        let history = &mut *self.history.lock();
        let Some(ejection) = &mut history.ejection else {
            return true;
        };
        ejection.skips = ejection.skips.saturating_add(1);
        let pause = Duration::from_secs(2_u64.saturating_pow(history.trials)).min(PAUSE_MAX);
        let is_due = now - ejection.since
            >= if ejection.skips > SKIPS_PER_TRIAL {
                pause
            } else {
                EJECTION_MAX
            };
        if is_due {
            (ejection.since, ejection.skips) = (now, 0);
            history.trials = history.trials.saturating_add(1);
        }
        is_due
    }

    /// Records a success, which ends an ejection.
    pub(crate) fn succeed(&self) {
        if !self.has_failed.load(Relaxed) {
            return;
        }
        let mut history = self.history.lock();
        history.faults = history.faults.map(|bits| bits << 1);
        history.ejection = None;
        if history.faults == [0; 2] {
            history.trials = 0;
            self.has_failed.store(false, Relaxed);
        }
    }

    /// Records a failure, and returns whether the endpoint is now ejected. `peers` are other endpoints of its Service.
    pub(crate) fn fail<'a>(
        &self,
        cause: Fault,
        peers: impl Iterator<Item = &'a Self> + Clone,
        now: Instant,
    ) -> bool {
        let mut history = self.history.lock();
        self.has_failed.store(true, Relaxed);
        history.faults = history.faults.map(|bits| bits << 1);
        history.faults[cause as usize] |= 1;
        let failures = (history.faults[cause as usize] & 0xff).count_ones();
        if history.ejection.is_some() || failures < FAILURES_MIN {
            return history.ejection.is_some();
        }
        // One lock at a time.
        drop(history);
        let is_outlier = peers.clone().any(|peer| {
            let peer = peer.history.lock();
            peer.ejection.is_none()
                && failures >= FAILURES_MIN + peer.faults[cause as usize].count_ones().div_ceil(2)
        });
        if is_outlier {
            self.history.lock().ejection = Some(Ejection {
                cause,
                since: now,
                skips: 0,
            });
        } else {
            // The whole Service has this fault, and those that showed it first are no worse.
            for peer in peers {
                peer.history
                    .lock()
                    .ejection
                    .take_if(|ejection| ejection.cause == cause);
            }
        }
        is_outlier
    }
}
