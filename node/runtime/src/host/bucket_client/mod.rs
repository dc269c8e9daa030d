//! The node's client for the API server's buckets.
//!
//! Calls are small protobuf messages on the node's existing connection, and concurrent ones share a
//! request ([`batcher`]). Reads prefer [`links`]. A failed read is retried, on another server if there is one. A write is
//! retried only if it certainly did not start, because it could otherwise be applied
//! twice.

mod batcher;
mod links;
mod request;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use euston_api::keyvalue::{Batch, BatchCall, Call, CallResponse, Verb};
use euston_shares::{Permit, Pool, Tenant};
use prost::Message;
use tokio::time::{Instant, timeout_at};

use batcher::Batcher;
pub(crate) use links::Dial;
use links::Links;
use request::{CALL_TIMEOUT, Failure};

/// Concurrent calls of all guests of a node, of which one bucket gets 64; further ones wait. Each may need a stream.
const CALLS_MAX: usize = 86;
/// How long a write is retried while no server can be reached. That covers a server's restart, but not an outage.
const UNREACHABLE_MAX: Duration = Duration::from_secs(5);
/// The pause between two attempts.
const RETRY: Duration = Duration::from_millis(100);

/// Why a call failed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CallError {
    /// The call changed nothing.
    #[error("{0}")]
    NotApplied(String),
    /// The outcome of a write is unknown.
    #[error("{0}; the write may or may not have been applied")]
    MaybeApplied(String),
}

/// Sends the bucket calls of all guests of a node.
pub(crate) struct Calls {
    client: kube::Client,
    batcher: Arc<Batcher>,
    slots: Pool,
}

impl Calls {
    /// Must be called on the tokio runtime that drives `client`.
    pub(crate) fn new(client: kube::Client) -> Arc<Self> {
        Arc::new(Self {
            batcher: Batcher::new(client.clone()),
            client,
            slots: Pool::new(CALLS_MAX),
        })
    }

    /// Lets reads use links from now on. Only the first call has an effect.
    pub(crate) fn use_links(&self, dial: Dial) {
        self.batcher.links.get_or_init(|| Links::new(dial));
    }

    /// Runs an operation on a bucket, within [`CALL_TIMEOUT`] including retries.
    pub(crate) async fn call(
        &self,
        namespace: &str,
        bucket: &str,
        verb: Verb,
    ) -> Result<CallResponse, CallError> {
        verb.check().map_err(CallError::NotApplied)?;
        let reads = verb.reads();
        let call = BatchCall {
            namespace: namespace.to_owned(),
            bucket: bucket.to_owned(),
            call: Call { verb: Some(verb) }.encode_to_vec().into(),
        };
        let began = Instant::now();
        let deadline = began + CALL_TIMEOUT;
        let tenant = Tenant::application(namespace, bucket);
        let slot = match self.slots.try_acquire(&tenant, 1) {
            None => Box::pin(timeout_at(deadline, self.slots.acquire(&tenant, 1)))
                .await
                .ok(),
            slot => slot,
        };
        let slot = slot.ok_or_else(|| CallError::NotApplied(request::timeout_message()))?;
        let slot = Arc::new(slot);
        loop {
            let failure = match timeout_at(deadline, self.attempt(&call, reads, &slot)).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(failure)) => failure,
                Err(_) => Failure::Unknown(request::timeout_message()),
            };
            let time_left = Instant::now() + RETRY < deadline;
            match failure {
                Failure::Unknown(why) if !reads => return Err(CallError::MaybeApplied(why)),
                Failure::Overloaded(_) | Failure::Unknown(_) if time_left => {}
                Failure::Unsent(_) if time_left && (reads || began.elapsed() < UNREACHABLE_MAX) => {
                }
                Failure::Overloaded(why)
                | Failure::Unsent(why)
                | Failure::Unknown(why)
                | Failure::Rejected(why) => {
                    return Err(CallError::NotApplied(why));
                }
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    async fn attempt(
        &self,
        call: &BatchCall,
        reads: bool,
        slot: &Arc<Permit>,
    ) -> Result<CallResponse, Failure> {
        // The node's only call has no other to share a batch with, so its own task sends it.
        if reads
            && self.slots.free() == CALLS_MAX - 1
            && let Some(links) = self.batcher.links.get()
        {
            let calls = vec![call.clone()];
            if let Some(mut results) = links.read(&Batch { calls }).await
                && let Some(Some(result)) = results.pop()
            {
                return result;
            }
        }
        match self.batcher.send(call, reads, slot).await {
            Some(result) => result,
            // Boxed: it is rare, and much larger than the rest of this future.
            None => Box::pin(request::send_one(&self.client, call)).await,
        }
    }
}
