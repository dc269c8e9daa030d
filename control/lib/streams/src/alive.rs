//! Keep-alive pings and idle timeouts.
//!
//! A peer that vanishes (power cut, dropped route) leaves pings unacknowledged, and TCP reports a
//! failed write after some minutes. A live peer that does not answer pings is tolerated, because
//! `kubectl exec ... | less` reads nothing while the user looks at a page. The only other limit is
//! the kubelet's idle timeout.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// How often the peer is pinged. Proxies and NATs commonly forget connections after 30 to 60 s.
pub(crate) const PING_EVERY: Duration = Duration::from_secs(15);
/// A session ends after this long without traffic (the kubelet's `streamingConnectionIdleTimeout`).
/// It is also the write timeout.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(4 * 3600);
/// How long the peer has to close the connection after the last message.
pub(crate) const LINGER: Duration = Duration::from_secs(5);

/// The time of the last traffic in either direction. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Activity {
    began: Instant,
    last_ms: Arc<AtomicU64>,
}

impl Activity {
    pub(crate) fn new() -> Self {
        Self {
            began: Instant::now(),
            last_ms: Arc::default(),
        }
    }

    pub(crate) fn note(&self) {
        let now = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.last_ms.store(now, Ordering::Relaxed);
    }

    pub(crate) fn idle_for_too_long(&self) -> bool {
        let last = Duration::from_millis(self.last_ms.load(Ordering::Relaxed));
        self.began.elapsed().saturating_sub(last) >= IDLE_MAX
    }
}
