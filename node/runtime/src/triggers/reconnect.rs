//! The delay before a trigger connects again.

use super::LOG_CONTEXT;
use euston_retry::Backoff;
use euston_sandbox::databases::Error;
use euston_sandbox::{LogLevel, Output};
use std::time::Duration;

pub(super) const BACKOFF: Backoff =
    Backoff::exact(Duration::from_millis(250), Duration::from_secs(8));

/// Logs why the trigger of type `kind` is disconnected, and waits.
pub(super) async fn wait(backoff: &mut Backoff, kind: &str, error: &Error, output: &dyn Output) {
    let delay = backoff.next_delay();
    let message = format!("the {kind} trigger is disconnected and retries in {delay:?}: {error}");
    output.log(LogLevel::Warn, LOG_CONTEXT, &message);
    tokio::time::sleep(delay).await;
}
