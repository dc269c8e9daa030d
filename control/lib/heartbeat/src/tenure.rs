//! The agent's side: the lease that it has, and which pods may run by it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A time by the clock that leases are measured with: since the machine started, its sleep included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(u64);

impl Moment {
    /// The present one.
    pub fn now() -> Self {
        Self::at(euston_platform::clock::since_boot())
    }

    /// For simulations.
    pub fn at(since_start: Duration) -> Self {
        Self(u64::try_from(since_start.as_nanos()).unwrap_or(u64::MAX))
    }
}

/// What an answer to a heartbeat did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewed {
    /// The lease never ran out.
    Goes,
    /// It had run out, or there was none: everything that runs by it has to be confirmed again.
    Begins,
    /// The answer came after the time that it gave.
    TooLate,
}

/// The lease of one agent. Whoever asks whether it holds pays for reading a clock.
#[derive(Debug, Default)]
pub struct Tenure {
    until: AtomicU64,
    /// Counts the times that the lease began anew; 0 before the first.
    episode: AtomicU64,
}

impl Tenure {
    /// Takes note of an answer that came `now`, to a heartbeat that was `sent` then. One task does this.
    pub fn renew(&self, sent: Moment, lease: Duration, now: Moment) -> Renewed {
        let lease = u64::try_from(lease.as_nanos()).unwrap_or(u64::MAX);
        let until = sent.0.saturating_add(lease);
        if until <= now.0 {
            return Renewed::TooLate;
        }
        let before = self.until.load(Ordering::SeqCst);
        let goes = now.0 < before;
        if !goes {
            // Before the new time is seen, so that nobody goes on by what was confirmed earlier.
            self.episode.fetch_add(1, Ordering::SeqCst);
        }
        self.until.store(until.max(before), Ordering::SeqCst);
        if goes { Renewed::Goes } else { Renewed::Begins }
    }

    /// The episode of the lease, while it holds.
    pub fn episode(&self, now: Moment) -> Option<u64> {
        // In this order: whoever sees a new time sees its episode too.
        let until = self.until.load(Ordering::SeqCst);
        let episode = self.episode.load(Ordering::SeqCst);
        (now.0 < until).then_some(episode)
    }
}

/// Whether one pod may run: it was confirmed in the present episode of the lease.
#[derive(Debug)]
pub struct Pass {
    tenure: Arc<Tenure>,
    confirmed: AtomicU64,
}

impl Pass {
    /// For a pod that is yet to be confirmed.
    pub fn new(tenure: Arc<Tenure>) -> Self {
        Self {
            tenure,
            confirmed: AtomicU64::new(0),
        }
    }

    /// The episode in which the pod has to be confirmed; `None` if it has been, or there is no lease.
    pub fn wants(&self, now: Moment) -> Option<u64> {
        let episode = self.tenure.episode(now)?;
        (episode != self.confirmed.load(Ordering::SeqCst)).then_some(episode)
    }

    /// The pod was written to, by a request that began in that episode.
    pub fn confirm(&self, episode: u64) {
        self.confirmed.store(episode, Ordering::SeqCst);
    }

    /// Whether the pod may run.
    pub fn holds(&self, now: Moment) -> bool {
        self.tenure.episode(now) == Some(self.confirmed.load(Ordering::SeqCst))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(1000);

    fn at(millis: u64) -> Moment {
        Moment::at(Duration::from_millis(millis))
    }

    #[test]
    fn a_pod_runs_while_the_lease_goes_on_and_is_confirmed_again_after_a_gap() {
        let tenure = Arc::new(Tenure::default());
        let pass = Pass::new(tenure.clone());
        assert!(!pass.holds(at(0)) && pass.wants(at(0)).is_none());
        assert_eq!(tenure.renew(at(10), LEASE, at(20)), Renewed::Begins);
        assert!(!pass.holds(at(30)), "nobody has confirmed it");
        let episode = pass.wants(at(30)).unwrap();
        pass.confirm(episode);
        assert!(pass.holds(at(30)) && pass.wants(at(30)).is_none());
        assert_eq!(tenure.renew(at(510), LEASE, at(520)), Renewed::Goes);
        assert!(pass.holds(at(1509)));
        assert!(!pass.holds(at(1510)), "it ran out");
        // An answer that was under way while the agent slept is worth nothing.
        assert_eq!(tenure.renew(at(1010), LEASE, at(2010)), Renewed::TooLate);
        assert_eq!(tenure.renew(at(2500), LEASE, at(2600)), Renewed::Begins);
        assert!(!pass.holds(at(2700)), "it may have been replaced meanwhile");
        // A confirmation from before the gap comes late.
        pass.confirm(episode);
        assert!(!pass.holds(at(2700)));
        pass.confirm(pass.wants(at(2700)).unwrap());
        assert!(pass.holds(at(2700)));
    }
}
