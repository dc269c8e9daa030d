//! The agent's clock.

use crate::pod::Now;
use k8s_openapi::jiff::Timestamp;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

const COMPARE_EVERY: Duration = Duration::from_secs(60);

/// Measures monotonic time from the agent's start.
#[derive(Clone, Copy)]
pub(crate) struct Clock(Instant);

impl Clock {
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn now(self) -> Now {
        Now {
            mono: self.0.elapsed(),
            wall: Timestamp::now(),
        }
    }
}

/// Logs when the wall clock begins and ceases to differ from the cluster time.
pub(crate) async fn report_skew(client: kube::Client, shutdown: CancellationToken) {
    let compare = async {
        let mut was_skewed = false;
        loop {
            tokio::time::sleep(COMPARE_EVERY).await;
            let Some(offset) = euston_client::internal::clock_offset(&client).await else {
                continue;
            };
            match (was_skewed, offset.is_skewed()) {
                (false, true) => tracing::warn!(
                    "this node's clock is {offset} the cluster time; check its time synchronization"
                ),
                (true, false) => tracing::info!("this node's clock agrees with the cluster again"),
                _ => {}
            }
            was_skewed = offset.is_skewed();
        }
    };
    shutdown.run_until_cancelled(compare).await;
}
