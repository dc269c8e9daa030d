//! The sending side of an event delivery, and the right to publish.

use super::PodNet;
use crate::body::{Body, full};
use crate::broker::EventSender;
use crate::caller::{Caller, SendOptions};
use crate::error::SendError;
use crate::event::{EVENT_WAIT_MAX, EventOutcome, EventRole, set_options};
use crate::extensions::Held;
use http::Request;
use http_body_util::BodyExt;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a delivery waits on this node for a pod of a Service that scales with its requests.
const HELD_MAX: Duration = Duration::from_secs(30);

/// Hashes an event's source and ID, or in structured mode its body, which is in memory.
async fn identify(request: &mut Request<Body>) -> Result<u64, SendError> {
    let (hasher, headers) = (
        ahash::RandomState::with_seeds(1, 2, 3, 4),
        request.headers(),
    );
    if let Some(id) = headers.get("ce-id") {
        return Ok(hasher.hash_one((headers.get("ce-source"), id)));
    }
    let body = std::mem::take(request.body_mut()).collect().await;
    let body = body
        .map_err(|error| SendError::BadRequest(error.to_string()))?
        .to_bytes();
    *request.body_mut() = full(body.clone());
    Ok(hasher.hash_one(body))
}

impl PodNet {
    /// Whether NetworkPolicies let a pod publish to the Brokers of its namespace, and the Brokers with the opposite decision.
    ///
    /// # Errors
    /// Why it may not publish at all.
    #[doc(hidden)]
    pub fn allowed_brokers(&self, caller: &Caller) -> Result<(bool, Vec<String>), &'static str> {
        self.brokers.allowed(&self.policies().peer(caller.ip))
    }

    /// As [`Self::send_event`], with a timeout that begins when the handler starts.
    #[doc(hidden)]
    pub async fn deliver_event(
        &self,
        sender: EventSender<'_>,
        mut request: Request<Body>,
        timeout: Duration,
        role: EventRole,
    ) -> EventOutcome {
        let (began, held) = (Instant::now(), Held::default());
        let event = match identify(&mut request).await {
            Ok(event) => event,
            Err(error) => return EventOutcome::Failed(error),
        };
        set_options(&mut request, timeout, role, event);
        request.extensions_mut().insert(held.clone());
        let options = SendOptions {
            first_byte_timeout: timeout,
            ..SendOptions::default()
        };
        let mut limit = pin!(sleep(HELD_MAX));
        // Needs no waker for `held`, which changes only while the request is polled.
        let held_too_long = poll_fn(|cx| match held.get() {
            true => limit.as_mut().poll(cx),
            false => Poll::Pending,
        });
        // It has several kilobytes, which would be copied with each enclosing future and into the task.
        let sending = Box::pin(self.send_event(sender, request, options));
        tokio::select! {
            biased;
            result = sending => match result {
                Ok(response) => EventOutcome::of(response, began.elapsed(), timeout),
                Err(error @ (SendError::NoEndpoints { .. } | SendError::Overloaded { .. })) => {
                    EventOutcome::NotStarted(error.to_string())
                }
                Err(error) => EventOutcome::Failed(error),
            },
            () = held_too_long => EventOutcome::NotStarted("waiting for a pod".into()),
            () = sleep(EVENT_WAIT_MAX.saturating_add(timeout)) => EventOutcome::timed_out(timeout),
        }
    }
}
