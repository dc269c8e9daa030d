//! Detects when a terminating pod has no more traffic in flight.

use super::Budget;
use crate::body::holding;
use crate::{Body, PodNet, Undelivered};
use http::Response;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A connection without traffic for this long counts as idle. Its client reconnects when it needs
/// to, as after any server shutdown.
const QUIET: Duration = Duration::from_millis(200);

/// Counts a request until it is dropped.
struct InFlight(Arc<Budget>);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.requests.fetch_sub(1, Ordering::Relaxed);
    }
}

impl PodNet {
    /// Keeps a pod from counting as idle until the body of `response` is dropped: a slow request moves no data.
    pub(crate) async fn in_flight(
        &self,
        pod: IpAddr,
        response: impl Future<Output = Result<Response<Body>, Undelivered>>,
    ) -> Result<Response<Body>, Undelivered> {
        let guard = self.sockets.find(pod).map(|ports| {
            ports.budget.requests.fetch_add(1, Ordering::Relaxed);
            InFlight(ports.budget.clone())
        });
        Ok(response.await?.map(|body| holding(body, guard)))
    }

    /// Waits until a pod of this node has no request in flight and nothing moves on its connections, at most this long. New
    /// connections have gone elsewhere since its Services withdrew it. Returns at once if it has none.
    pub async fn quiet(&self, pod: IpAddr, at_most: Duration) {
        let Some(ports) = self.sockets.find(pod) else {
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
