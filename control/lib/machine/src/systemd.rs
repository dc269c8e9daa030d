//! Notifications to systemd for services of `Type=notify`; see sd_notify(3). Without `NOTIFY_SOCKET` nothing is sent.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sd_notify::NotifyState;

/// A server waits for quorum, and an agent for a server, for any length of time. Until then the start timeout is
/// extended at this interval.
const EXTEND_INTERVAL: Duration = Duration::from_secs(5);
const EXTEND_MICROSECONDS: u32 = 30_000_000;

static STARTING: AtomicBool = AtomicBool::new(true);

/// Extends the start timeout until [`ready`], and resets the watchdog of `WatchdogSec=` while tasks and the stores' threads make progress.
pub fn keep_alive() {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    tokio::spawn(async {
        while STARTING.load(Ordering::Relaxed) {
            notify(NotifyState::ExtendTimeoutUsec(EXTEND_MICROSECONDS));
            tokio::time::sleep(EXTEND_INTERVAL).await;
        }
    });
    if let Some(timeout) = sd_notify::watchdog_enabled() {
        tokio::spawn(async move {
            loop {
                match euston_platform::progress::stuck().first() {
                    None => notify(NotifyState::Watchdog),
                    Some(thread) => tracing::error!(
                        thread,
                        "a thread is stuck, so systemd's watchdog is not reset; check the disk"
                    ),
                }
                tokio::time::sleep(timeout / 4).await;
            }
        });
    }
}

/// Start-up is complete.
pub fn ready() {
    STARTING.store(false, Ordering::Relaxed);
    notify(NotifyState::Ready);
}

/// Sets the line that `systemctl status` shows.
pub fn status(text: &str) {
    notify(NotifyState::Status(&text.replace('\n', " ")));
}

/// Shutdown has begun.
pub fn stopping() {
    STARTING.store(false, Ordering::Relaxed);
    notify(NotifyState::Stopping);
}

fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}
