//! Limits how many requests of a container compute at the same time.
//!
//! Time-slicing dozens of requests makes each finish late, and multiplies the memory that competes for the caches. So a request
//! waits to start while enough others are computing. One that blocks, or computes for long, stops counting.

use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Permits for each thread. The second hides the time between one request's end and the next one's start.
const PER_THREAD: usize = 2;
/// After this wait a request starts without a permit, so that a health check is not stuck behind a backlog.
const WAIT_MAX: Duration = Duration::from_millis(250);
/// CPU time after which a request returns its permit.
pub(super) const HOLD_MAX: Duration = Duration::from_millis(25);

pub(crate) type StartPermit = OwnedSemaphorePermit;

/// The container's concurrency limit bounds the queue.
#[derive(Debug)]
pub(crate) struct StartQueue(Arc<Semaphore>);

impl StartQueue {
    pub(super) fn new(threads: usize) -> Self {
        Self(Arc::new(Semaphore::new(threads * PER_THREAD)))
    }

    /// Waits until the request should start.
    pub(crate) async fn acquire(&self, deadline: Instant) -> Option<StartPermit> {
        if let Ok(permit) = Arc::clone(&self.0).try_acquire_owned() {
            return Some(permit);
        }
        let until = deadline.min(Instant::now() + WAIT_MAX);
        let permit = tokio::time::timeout_at(until, Arc::clone(&self.0).acquire_owned());
        permit.await.ok()?.ok()
    }
}
