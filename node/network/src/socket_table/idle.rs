//! Detects when a terminating pod has no more traffic in flight.

use super::budget::Budget;
use super::ports::SocketTable;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A connection without traffic for this long counts as idle. Its client reconnects when it needs
/// to, as after any server shutdown.
const QUIET: Duration = Duration::from_millis(200);

/// Counts a request until it is dropped.
pub(crate) struct RequestGuard(Arc<Budget>);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.requests.fetch_sub(1, Ordering::Relaxed);
    }
}

impl SocketTable {
    /// Keeps a pod from counting as idle until the guard is dropped: a slow request moves no data.
    pub(crate) fn begin_request(&self, pod: IpAddr) -> Option<RequestGuard> {
        let budget = self.find(pod)?.budget.clone();
        budget.requests.fetch_add(1, Ordering::Relaxed);
        Some(RequestGuard(budget))
    }

    /// Waits up to `at_most` until a pod has no request in flight and no traffic on its connections.
    pub(crate) async fn wait_idle(&self, pod: IpAddr, at_most: Duration) {
        let Some(ports) = self.find(pod) else {
            return;
        };
        let wait = async {
            let moved = || ports.budget.moved.load(Ordering::Relaxed);
            let mut before = moved();
            let has_requests = || ports.budget.requests.load(Ordering::Relaxed) > 0;
            while ports.is_connected() || has_requests() {
                tokio::time::sleep(QUIET).await;
                if moved() == before && !has_requests() {
                    return;
                }
                before = moved();
            }
        };
        // Traffic that continues after the timeout is cut off.
        let _ = tokio::time::timeout(at_most, wait).await;
    }
}
