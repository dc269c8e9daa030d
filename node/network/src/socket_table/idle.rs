//! Detects when a terminating pod has no more traffic in flight.

use super::budget::Budget;
use super::ports::{PodPorts, SocketTable};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A connection that has had its reply, and no traffic for this long, counts as idle. Its client reconnects when it needs
/// to, as after any server shutdown.
const QUIET: Duration = Duration::from_millis(200);
const RESPONSES_POLL: Duration = Duration::from_millis(5);

/// What [`PodNet::drain`](crate::PodNet::drain) waits for. Each includes the ones before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Drain {
    /// Each request has the head of its response. A guest that is told to stop ends the rest itself.
    Responses,
    /// Responses have ended, and each connection has had its reply and is quiet.
    Replies,
    /// TLS and HTTP/2 connections are closed, because their replies cannot be recognised.
    Connections,
}

/// Counts a request until it is dropped: a slow one moves no data.
pub(crate) struct RequestGuard {
    budget: Arc<Budget>,
    has_response: bool,
}

impl RequestGuard {
    pub(crate) fn begin(ports: &PodPorts) -> Self {
        let budget = ports.budget.clone();
        budget.requests.fetch_add(1, SeqCst);
        budget.awaited_responses.fetch_add(1, SeqCst);
        Self {
            budget,
            has_response: false,
        }
    }

    pub(crate) fn respond(&mut self) {
        if !std::mem::replace(&mut self.has_response, true) {
            self.budget.awaited_responses.fetch_sub(1, SeqCst);
        }
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.respond();
        self.budget.requests.fetch_sub(1, SeqCst);
    }
}

impl SocketTable {
    /// Waits up to `at_most` until a pod has reached a state.
    pub(crate) async fn wait_idle(&self, pod: IpAddr, until: Drain, at_most: Duration) {
        let Some(ports) = self.find(pod) else {
            return;
        };
        let (budget, any) = (&ports.budget, |count: &AtomicUsize| count.load(SeqCst) > 0);
        let is_busy = || {
            any(&budget.requests)
                || any(&budget.unanswered)
                || until == Drain::Connections && any(&budget.opaque)
        };
        let wait = async {
            while until == Drain::Responses && any(&budget.awaited_responses) {
                sleep(RESPONSES_POLL).await;
            }
            while until != Drain::Responses && (ports.is_connected() || is_busy()) {
                let before = budget.moved.load(SeqCst);
                sleep(QUIET).await;
                if budget.moved.load(SeqCst) == before && !is_busy() {
                    return;
                }
            }
        };
        // Traffic that continues after the timeout is cut off.
        let _ = timeout(at_most, wait).await;
    }
}
