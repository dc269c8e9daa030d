//! Repeats the steps of the server's start while the store is unavailable, as when a member catches up over a slow link.

use std::time::Duration;

use euston_model::error::Result;
use euston_retry::Backoff;
use raft_store::Store;
use tokio_util::sync::CancellationToken;

const DELAY_MIN: Duration = Duration::from_millis(200);
const DELAY_MAX: Duration = Duration::from_secs(5);

/// Retries until the store stops or `shutdown` is cancelled.
pub struct StartupRetry<'a> {
    pub store: &'a Store,
    pub shutdown: &'a CancellationToken,
}

impl StartupRetry<'_> {
    /// `step` must be idempotent.
    ///
    /// # Errors
    /// A permanent error of `step`, or its last one.
    pub async fn run<T, F: Future<Output = Result<T>>>(&self, step: impl Fn() -> F) -> Result<T> {
        let mut backoff = Backoff::new(DELAY_MIN, DELAY_MAX);
        loop {
            let error = match step().await {
                Err(error) if matches!(error.code, 429 | 503 | 504) => error,
                result => return result,
            };
            tracing::warn!(%error, "the API server cannot start yet; retrying");
            tokio::select! {
                () = tokio::time::sleep(backoff.next_delay()) => {}
                () = self.shutdown.cancelled() => return Err(error),
                _ = self.store.stopped() => return Err(error),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use euston_model::error::ApiError;

    use super::*;

    /// Whether a step succeeds that fails twice with `error`.
    async fn recovers(store: &Store, shutdown: &CancellationToken, error: ApiError) -> bool {
        let calls = Cell::new(0);
        let step = || async {
            (calls.replace(calls.get() + 1) == 2)
                .then_some(())
                .ok_or(error.clone())
        };
        StartupRetry { store, shutdown }.run(step).await.is_ok()
    }

    #[tokio::test]
    async fn only_a_transient_failure_of_a_running_server_is_retried() {
        let dir = tempfile::tempdir().unwrap();
        let config = raft_store::Config::new("s1", dir.path().join("store"));
        let store = Store::open(config).await.unwrap();
        let (running, stopping) = (CancellationToken::new(), CancellationToken::new());
        stopping.cancel();
        assert!(recovers(&store, &running, ApiError::unavailable("")).await);
        assert!(recovers(&store, &running, ApiError::timeout("")).await);
        assert!(!recovers(&store, &running, ApiError::internal("")).await);
        assert!(!recovers(&store, &stopping, ApiError::unavailable("")).await);
        store.shutdown().await;
        assert!(!recovers(&store, &running, ApiError::unavailable("")).await);
    }
}
