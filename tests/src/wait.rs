//! Waiting for what must become true, without sleeping blindly.

use std::future::Future;
use std::time::{Duration, Instant};

/// How long anything may take on a loaded machine before a test gives up.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// Asks `look` until it answers `Ok`; the last `Err` is what the failure shows.
///
/// # Panics
/// If `what` is not so within [`PATIENCE`].
pub async fn until<T, F>(what: &str, mut look: impl FnMut() -> F) -> T
where
    F: Future<Output = Result<T, String>>,
{
    let start = Instant::now();
    loop {
        match look().await {
            Ok(found) => return found,
            Err(state) if start.elapsed() > PATIENCE => {
                panic!("{what}: not within {PATIENCE:?}; last seen: {state}");
            }
            Err(_) => {}
        }
        // Polling an API whose watch is itself under test.
        tokio::time::sleep(pause_after(start.elapsed())).await;
    }
}

/// The pause before the next attempt. It grows with the wait, because an attempt may start a process such as kubectl.
fn pause_after(waited: Duration) -> Duration {
    (waited / 4).clamp(Duration::from_millis(2), Duration::from_millis(250))
}

/// The pause before a command runs again. Starting kubectl alone takes a tenth of a second of CPU time.
pub fn pause_after_command(waited: Duration) -> Duration {
    (waited / 2).clamp(Duration::from_millis(100), Duration::from_secs(1))
}
