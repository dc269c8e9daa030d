//! The agent's side: its lease, and which pods may run under it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// An instant on the clock of leases: the time since boot, including suspend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BootInstant(u64);

impl BootInstant {
    /// The current time.
    pub fn now() -> Self {
        Self::at(euston_platform::clock::since_boot())
    }

    /// For simulations.
    pub fn at(since_start: Duration) -> Self {
        Self(u64::try_from(since_start.as_nanos()).unwrap_or(u64::MAX))
    }
}

/// The effect of a heartbeat response on the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewed {
    /// The lease was extended without a gap.
    Goes,
    /// A new lease begins after a gap, so every fenced pod must be confirmed again.
    Begins,
    /// The granted lease had already expired when the response arrived.
    TooLate,
}

/// One agent's lease. Checking it costs one clock read.
#[derive(Debug, Default)]
pub struct FencingLease {
    until: AtomicU64,
    /// Counts how often a new lease began after a gap; 0 before the first.
    episode: AtomicU64,
}

impl FencingLease {
    /// Records a lease that arrived `now`, for the heartbeat that was sent at `sent`. Only one task
    /// may call this.
    pub fn renew(&self, sent: BootInstant, lease: Duration, now: BootInstant) -> Renewed {
        let lease = u64::try_from(lease.as_nanos()).unwrap_or(u64::MAX);
        let until = sent.0.saturating_add(lease);
        if until <= now.0 {
            return Renewed::TooLate;
        }
        let before = self.until.load(Ordering::SeqCst);
        let goes = now.0 < before;
        if !goes {
            // Increment before publishing the new expiry, so that no pod runs on an earlier
            // confirmation.
            self.episode.fetch_add(1, Ordering::SeqCst);
        }
        self.until.store(until.max(before), Ordering::SeqCst);
        if goes { Renewed::Goes } else { Renewed::Begins }
    }

    /// The episode of the lease, while it holds.
    pub fn episode(&self, now: BootInstant) -> Option<u64> {
        // In this order, so that a reader that sees a new expiry also sees its episode.
        let until = self.until.load(Ordering::SeqCst);
        let episode = self.episode.load(Ordering::SeqCst);
        (now.0 < until).then_some(episode)
    }
}

/// Whether one pod may run: it was confirmed in the present episode of the lease.
#[derive(Debug)]
pub struct RunPermit {
    tenure: Arc<FencingLease>,
    confirmed: AtomicU64,
}

impl RunPermit {
    /// For a pod that is yet to be confirmed.
    pub fn new(tenure: Arc<FencingLease>) -> Self {
        Self {
            tenure,
            confirmed: AtomicU64::new(0),
        }
    }

    /// The episode in which the pod has to be confirmed; `None` if it has been, or there is no lease.
    pub fn wants(&self, now: BootInstant) -> Option<u64> {
        let episode = self.tenure.episode(now)?;
        (episode != self.confirmed.load(Ordering::SeqCst)).then_some(episode)
    }

    /// Records a successful write to the pod, by a request that began in `episode`.
    pub fn confirm(&self, episode: u64) {
        self.confirmed.store(episode, Ordering::SeqCst);
    }

    /// Whether the pod may run.
    pub fn holds(&self, now: BootInstant) -> bool {
        self.tenure.episode(now) == Some(self.confirmed.load(Ordering::SeqCst))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(1000);

    fn at(millis: u64) -> BootInstant {
        BootInstant::at(Duration::from_millis(millis))
    }

    #[test]
    fn a_pod_runs_while_the_lease_goes_on_and_is_confirmed_again_after_a_gap() {
        let tenure = Arc::new(FencingLease::default());
        let pass = RunPermit::new(tenure.clone());
        assert!(!pass.holds(at(0)) && pass.wants(at(0)).is_none());
        assert_eq!(tenure.renew(at(10), LEASE, at(20)), Renewed::Begins);
        assert!(!pass.holds(at(30)), "nobody has confirmed it");
        let episode = pass.wants(at(30)).unwrap();
        pass.confirm(episode);
        assert!(pass.holds(at(30)) && pass.wants(at(30)).is_none());
        assert_eq!(tenure.renew(at(510), LEASE, at(520)), Renewed::Goes);
        assert!(pass.holds(at(1509)));
        assert!(!pass.holds(at(1510)), "it ran out");
        // A response that was in flight while the agent was paused grants nothing.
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
