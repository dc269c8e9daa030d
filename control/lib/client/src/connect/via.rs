//! The connections to one address, which are given up together.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::address::ServerAddress;

/// After a 503, the other streams (mostly watches) continue for a random time between
/// this and twice this. That covers an election, and soon moves watches off a server that has lost
/// its quorum.
const CUT_AFTER: Duration = Duration::from_secs(3);
/// How long the only address may be unavailable before it is dialled again: a load balancer then selects another server.
const REDIAL_AFTER: Duration = Duration::from_secs(15);

/// A response extension that identifies them.
#[derive(Clone)]
pub(super) struct Via {
    pub(super) server: ServerAddress,
    /// Aborts the connections and their in-flight requests.
    pub(super) cut: CancellationToken,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    is_given_up: bool,
    /// The first 503 since the last successful write.
    unavailable_since: Option<Instant>,
}

impl Via {
    pub(super) fn new(server: ServerAddress) -> Self {
        Self {
            server,
            cut: CancellationToken::new(),
            state: Arc::default(),
        }
    }

    /// Whether another clone exists, and the connections are not going to be aborted.
    pub(super) fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.state) > 1 && !self.state.lock().is_given_up
    }

    pub(super) fn record_write(&self) {
        self.state.lock().unavailable_since = None;
    }

    /// Records a 503, and returns whether the outage has lasted longer than an election.
    pub(super) fn record_unavailable(&self) -> bool {
        let since = *self
            .state
            .lock()
            .unavailable_since
            .get_or_insert_with(Instant::now);
        since.elapsed() >= REDIAL_AFTER
    }

    /// Closes the connections after a delay. Takes effect once, however many requests failed.
    pub(super) fn cut_later(&self) {
        if std::mem::replace(&mut self.state.lock().is_given_up, true) {
            return;
        }
        let cut = self.cut.clone();
        let after = CUT_AFTER.mul_f64(rand::random_range(1.0..=2.0));
        tokio::spawn(async move {
            tokio::time::sleep(after).await;
            cut.cancel();
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_outage_without_a_successful_write_is_long() {
        let via = Via::new("balancer".parse().unwrap());
        assert!(!via.record_unavailable());
        tokio::time::advance(REDIAL_AFTER).await;
        assert!(via.record_unavailable());
        via.record_write();
        assert!(!via.record_unavailable());
    }
}
