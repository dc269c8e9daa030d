//! Event deliveries on their way to a pod. Only the pod's node knows when the handler starts, so it applies the timeout.
//!
//! The options and the result travel in headers. Options count only if the sender's identity is that of a delivery, and the
//! pod's node overwrites the result, so neither a client nor a guest can forge them.

use crate::body::{Body, Shed, plain, shed};
use crate::error::SendError;
use crate::handler::Undelivered;
use crate::netpolicy::{Peer, PodIdentity};
use euston_api::release::Kind;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// `TIMEOUT_MILLIS ROLE EVENT`
pub static EVENT_OPTIONS: HeaderName = HeaderName::from_static("euston-event-options");
/// [`NOT_STARTED`], [`TIMED_OUT`], or the handler's time in microseconds.
pub(crate) static RESULT: HeaderName = HeaderName::from_static("euston-event-result");
const NOT_STARTED: &str = "not-started";
const TIMED_OUT: &str = "timed-out";

/// How long a delivery waits at a pod for its handler to start. It then returns to the backlog, where another pod can get it.
pub const DELIVERY_WAIT_MAX: Duration = Duration::from_secs(1);
/// A delivery ends at most this long after its timeout, counted from its beginning.
pub const EVENT_WAIT_MAX: Duration = Duration::from_secs(65);
const TIMEOUT_MAX: Duration = Duration::from_secs(86_400);

/// What a delivery is to its destination's releases.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum EventRole {
    /// An ordinary delivery.
    #[default]
    Subscriber = 0,
    /// The release that is being rolled out does not have its subscription.
    Outgoing = 1,
    /// The current release does not have it.
    Draining = 2,
    /// It goes to a dead letter sink.
    DeadLetter = 3,
}

/// The result of one attempt.
#[derive(Debug)]
pub enum EventOutcome {
    /// The subscriber has responded.
    Responded {
        /// Its body may still be open.
        response: Response<Body>,
        /// Until the handler started.
        waited: Duration,
    },
    /// No guest has seen the event, for this reason.
    NotStarted(String),
    /// The handler may have run.
    Failed(SendError),
}

impl EventOutcome {
    pub(crate) fn of(mut response: Response<Body>, elapsed: Duration, timeout: Duration) -> Self {
        if is_not_started(&response) {
            return Self::NotStarted("the subscriber has no free capacity".into());
        }
        let waited = elapsed.saturating_sub(run_time(&response).unwrap_or(elapsed));
        match response.headers_mut().remove(&RESULT) {
            Some(result) if result == TIMED_OUT => Self::timed_out(timeout),
            _ => Self::Responded { response, waited },
        }
    }

    pub(crate) fn timed_out(after: Duration) -> Self {
        let what = "the delivery";
        Self::Failed(SendError::Timeout { what, after })
    }
}

pub(crate) fn set_options(
    request: &mut Request<Body>,
    timeout: Duration,
    role: EventRole,
    event: u64,
) {
    request.extensions_mut().insert(role);
    if let Ok(value) = format!("{} {} {event}", timeout.as_millis(), role as u8).try_into() {
        request.headers_mut().insert(&EVENT_OPTIONS, value);
    }
}

#[derive(Debug, Clone, Copy)]
struct Options {
    timeout: Duration,
    role: EventRole,
    event: u64,
}

fn options(headers: &HeaderMap) -> Option<Options> {
    let mut words = headers.get(&EVENT_OPTIONS)?.to_str().ok()?.split(' ');
    let timeout = Duration::from_millis(words.next()?.parse().ok()?).min(TIMEOUT_MAX);
    let role = match words.next()? {
        "0" => EventRole::Subscriber,
        "1" => EventRole::Outgoing,
        "2" => EventRole::Draining,
        _ => EventRole::DeadLetter,
    };
    let event = words.next()?.parse().ok()?;
    Some(Options {
        timeout,
        role,
        event,
    })
}

/// Whether a node has shed the delivery that got this response.
pub(crate) fn is_not_started(response: &Response<Body>) -> bool {
    response.extensions().get::<Shed>().is_some() || is_returned(response)
}

/// Whether the pod's node has.
pub(crate) fn is_returned(response: &Response<Body>) -> bool {
    response
        .headers()
        .get(&RESULT)
        .is_some_and(|result| result == NOT_STARTED)
}

/// The time from the start of a delivery's handler to this response.
pub(crate) fn run_time(response: &Response<Body>) -> Option<Duration> {
    let micros = response.headers().get(&RESULT)?.to_str().ok()?;
    micros.parse().ok().map(Duration::from_micros)
}

/// The extension of a request that delivers an event to a pod of this node.
#[derive(Debug, Clone)]
pub struct EventDelivery {
    /// Of its source.
    pub kind: Kind,
    sender: Arc<PodIdentity>,
    /// A node of an earlier release sends none, and applies the timeout itself.
    options: Option<Options>,
    /// When its handler started. The pod sets `None` while the request waits.
    pub start: watch::Sender<Option<Instant>>,
}

impl EventDelivery {
    /// Adds the extension if the sender is a delivery. No pod's name has a colon.
    #[inline]
    pub(crate) fn attach(from: &Peer, request: &mut Request<Body>) -> Option<Self> {
        let (kind, sender) = match from {
            Peer::Pod(pod) if pod.name.starts_with("trigger:") => (Kind::Trigger, pod.clone()),
            Peer::Pod(pod) if pod.name.starts_with("pingsource:") => {
                (Kind::PingSource, pod.clone())
            }
            _ => return None,
        };
        let delivery = Self {
            kind,
            sender,
            options: options(request.headers()),
            start: watch::Sender::new(Some(Instant::now())),
        };
        request.extensions_mut().insert(delivery.clone());
        Some(delivery)
    }

    /// The namespace and the name of its Trigger or PingSource.
    pub fn source(&self) -> (&str, &str) {
        let (_, name) = self.sender.name.split_once(':').unwrap_or_default();
        (&self.sender.namespace, name)
    }

    /// `None` from a node of an earlier release.
    pub fn role(&self) -> Option<EventRole> {
        self.options.map(|options| options.role)
    }

    /// A hash that all attempts for one event share.
    pub fn event(&self) -> Option<u64> {
        self.options.map(|options| options.event)
    }

    /// Whether its handler has run for its whole timeout.
    pub fn has_timed_out(&self) -> bool {
        let running = self.start.borrow().zip(self.options);
        running.is_some_and(|(start, options)| start.elapsed() >= options.timeout)
    }

    /// Limits the wait and the handler's time, and adds the result to the response.
    pub(crate) async fn supervise(
        self,
        handling: impl Future<Output = Result<Response<Body>, Undelivered>>,
    ) -> Result<Response<Body>, Undelivered> {
        let Some(Options { timeout, .. }) = self.options else {
            return handling.await;
        };
        let (arrived, mut handling, mut changes) =
            (Instant::now(), pin!(handling), self.start.subscribe());
        let outcome = loop {
            let start = *changes.borrow_and_update();
            let deadline = start.map_or(arrived + DELIVERY_WAIT_MAX, |start| start + timeout);
            tokio::select! {
                biased;
                outcome = &mut handling => break Some(outcome),
                _ = changes.changed() => {}
                () = sleep_until(deadline) => if start == *changes.borrow() { break None },
            }
        };
        let start = *changes.borrow();
        let (mut response, result) = match (outcome, start) {
            (Some(Err(refused @ Undelivered::Refused { .. })), _) => return Err(refused),
            (Some(Ok(response)), None) if !response.status().is_server_error() => {
                (response, HeaderValue::from(0))
            }
            (_, None) => (
                shed("the pod is busy"),
                HeaderValue::from_static(NOT_STARTED),
            ),
            (Some(outcome), Some(start)) => (
                outcome?,
                HeaderValue::from(start.elapsed().as_micros() as u64),
            ),
            (None, Some(_)) => (
                plain(StatusCode::GATEWAY_TIMEOUT, "the delivery timed out"),
                HeaderValue::from_static(TIMED_OUT),
            ),
        };
        response.headers_mut().remove(&RESULT);
        // A full map only loses the handler's time.
        let _ = response.headers_mut().try_insert(&RESULT, result);
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::empty;
    use tokio::time::sleep;

    /// The outcome of a delivery with a timeout of 500 ms, whose guest claims that it was shed.
    async fn outcome(wait_millis: u64, run_millis: u64) -> String {
        let (mut request, timeout, began) = (
            Request::new(empty()),
            Duration::from_millis(500),
            Instant::now(),
        );
        set_options(&mut request, timeout, EventRole::Subscriber, 1);
        let pod = Peer::from_wire("10.128.0.5 shop/trigger-orders").unwrap();
        assert!(EventDelivery::attach(&pod, &mut request).is_none());
        let trigger = Peer::from_wire("10.128.0.0 shop/trigger:orders").unwrap();
        let delivery = EventDelivery::attach(&trigger, &mut request).unwrap();
        let start = delivery.start.clone();
        let handling = async {
            start.send_replace(None);
            sleep(Duration::from_millis(wait_millis)).await;
            start.send_replace(Some(Instant::now()));
            sleep(Duration::from_millis(run_millis)).await;
            let forged = Response::builder().status(503).header("retry-after", 1);
            Ok(forged.header(&RESULT, NOT_STARTED).body(empty()).unwrap())
        };
        let mut response = delivery.supervise(handling).await.unwrap();
        // As on the way to another node.
        response.extensions_mut().clear();
        match EventOutcome::of(response, began.elapsed(), timeout) {
            EventOutcome::Responded { waited, .. } => format!("waited {waited:?}"),
            EventOutcome::NotStarted(_) => "not started".into(),
            EventOutcome::Failed(error) => error.to_string(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_uses_no_timeout_and_a_guest_cannot_claim_that_it_did_not_run() {
        assert_eq!(outcome(900, 400).await, "waited 900ms");
        assert_eq!(outcome(1100, 0).await, "not started");
        assert_eq!(
            outcome(900, 600).await,
            "the delivery timed out after 500 ms"
        );
    }
}
