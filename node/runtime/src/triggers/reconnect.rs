//! The delay before a trigger connects again.

use super::LOG_CONTEXT;
use euston_sandbox::databases::Error;
use euston_sandbox::{LogLevel, Output};
use std::time::Duration;

/// The delay doubles between these.
const DELAY_MIN: Duration = Duration::from_millis(250);
const DELAY_MAX: Duration = Duration::from_secs(8);

pub(super) struct Backoff(Duration);

impl Default for Backoff {
    fn default() -> Self {
        Self(DELAY_MIN)
    }
}

impl Backoff {
    /// Logs why the trigger of type `kind` is disconnected, and waits.
    pub(super) async fn wait(&mut self, kind: &str, error: &Error, output: &dyn Output) {
        let delay = self.0;
        let message =
            format!("the {kind} trigger is disconnected and retries in {delay:?}: {error}");
        output.log(LogLevel::Warn, LOG_CONTEXT, &message);
        tokio::time::sleep(delay).await;
        self.0 = DELAY_MAX.min(delay * 2);
    }
}
