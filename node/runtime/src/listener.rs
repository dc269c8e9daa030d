//! Passes HTTP requests from the pod network to an application.

use crate::capabilities::Terminate;
use crate::fencing;
use crate::host::trace;
use crate::triggers::http::Dispatcher;
use async_trait::async_trait;
use euston_network::traffic::Trapped;
use euston_network::{Body, HttpHandler, SendError, Undelivered, plain, restore_scheme};
use euston_sandbox::{Container, HandleError, Permission};
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Body as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// Requests for a suspended pod, new or in flight, wait this long before they fail. Usually the servers were only busy.
const SUSPENSION_MAX: Duration = Duration::from_secs(2);

const SUSPENDED: &str = "the pod is suspended: its node has lost contact with the control plane";

/// Optional response timeouts, in addition to the request timeout.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ResponseTimeouts {
    /// Until the response begins.
    pub(crate) start: Option<Duration>,
    /// Between two frames of its body.
    pub(crate) silence: Option<Duration>,
}

/// The HTTP server of an application.
pub struct Listener {
    container: Container,
    /// Routes requests by the manifest. Without one, the only component gets all of them.
    dispatcher: Option<Arc<Dispatcher>>,
    /// Called for each request that is rejected for lack of memory.
    on_no_memory: Option<Box<dyn Fn() + Send + Sync>>,
    permission: Option<Arc<dyn Permission>>,
    timeouts: ResponseTimeouts,
    draining: AtomicBool,
    in_flight: AtomicUsize,
    idle: Notify,
}

impl Listener {
    pub(crate) fn new(
        container: Container,
        dispatcher: Option<Arc<Dispatcher>>,
        permission: Option<Arc<dyn Permission>>,
        timeouts: ResponseTimeouts,
    ) -> Self {
        Self {
            container,
            dispatcher,
            on_no_memory: None,
            permission,
            timeouts,
            draining: AtomicBool::new(false),
            in_flight: AtomicUsize::new(0),
            idle: Notify::new(),
        }
    }

    pub(crate) fn on_no_memory(self, report: Box<dyn Fn() + Send + Sync>) -> Self {
        Self {
            on_no_memory: Some(report),
            ..self
        }
    }

    /// Whether it serves one component without a manifest.
    pub(crate) fn is_standalone(&self) -> bool {
        self.dispatcher.is_none()
    }

    /// A listener with the same timeouts for a copy of the container.
    pub(crate) fn for_copy(&self, container: Container) -> Self {
        Self::new(container, None, None, self.timeouts)
    }

    async fn forward(&self, mut request: Request<Body>) -> Result<Response<Body>, HandleError> {
        restore_scheme(&mut request);
        trace::attach(&mut request);
        let responding = async {
            match &self.dispatcher {
                // Boxed, so that other containers' requests do not carry its state.
                Some(dispatcher) => Box::pin(dispatcher.handle(request)).await,
                None => self.container.handle(request).await,
            }
        };
        let response = match self.timeouts.start {
            // The timeout drops the future, which cancels the guest's request.
            Some(after) => tokio::time::timeout(after, responding)
                .await
                .unwrap_or(Err(HandleError::Timeout(after)))?,
            None => responding.await?,
        };
        Ok(match self.timeouts.silence {
            Some(silence) => response.map(|body| with_idle_timeout(body, silence)),
            None => response,
        })
    }

    /// A suspended guest cannot finish its requests, which would otherwise hang until their timeout.
    async fn forward_unless_suspended(
        &self,
        permission: &Arc<dyn Permission>,
        request: Request<Body>,
    ) -> Result<Response<Body>, HandleError> {
        let response = tokio::select! {
            biased;
            response = self.forward(request) => response?,
            () = fencing::suspended_for(&**permission, SUSPENSION_MAX) => return Ok(plain(StatusCode::SERVICE_UNAVAILABLE, SUSPENDED)),
        };
        // Only a complete body has a known length.
        if response.body().size_hint().exact().is_some() {
            return Ok(response);
        }
        let permission = permission.clone();
        Ok(response.map(|body| {
            interruptible(body, move || {
                let permission = permission.clone();
                async move {
                    fencing::suspended_for(&*permission, SUSPENSION_MAX).await;
                    SUSPENDED.to_owned()
                }
            })
        }))
    }

    /// Refuses new requests, so that senders retry elsewhere, and waits up to `at_most` until
    /// accepted ones have their response head. Stopping the container drains their bodies.
    pub(crate) async fn drain(&self, at_most: Duration) {
        self.draining.store(true, Ordering::SeqCst);
        let wait = async {
            loop {
                let idle = self.idle.notified();
                tokio::pin!(idle);
                idle.as_mut().enable();
                if self.in_flight.load(Ordering::SeqCst) == 0 {
                    return;
                }
                idle.await;
            }
        };
        // Stopping the container aborts any remaining requests.
        let _ = tokio::time::timeout(at_most, wait).await;
    }
}

impl Terminate for Listener {
    fn terminate(&self) {
        self.draining.store(true, Ordering::SeqCst);
        self.container.kill();
    }
}

/// Counts an in-flight request until it is dropped.
struct InFlight<'a>(&'a Listener);

impl<'a> InFlight<'a> {
    fn new(listener: &'a Listener) -> Self {
        listener.in_flight.fetch_add(1, Ordering::SeqCst);
        Self(listener)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if self.0.in_flight.fetch_sub(1, Ordering::SeqCst) == 1
            && self.0.draining.load(Ordering::SeqCst)
        {
            self.0.idle.notify_waiters();
        }
    }
}

#[async_trait]
impl HttpHandler for Listener {
    async fn handle(&self, request: Request<Body>) -> Result<Response<Body>, Undelivered> {
        // Count before checking the flag. `drain` sets the flag and then reads the count, so at
        // least one side sees the other.
        let _in_flight = InFlight::new(self);
        if self.draining.load(Ordering::SeqCst) {
            return Err(Undelivered::Refused {
                request: Box::new(request),
                why: "the pod is terminating",
            });
        }
        if let Some(permission) = &self.permission
            && tokio::time::timeout(SUSPENSION_MAX, fencing::permitted(&**permission))
                .await
                .is_err()
        {
            return Err(Undelivered::Refused {
                request: Box::new(request),
                why: SUSPENDED,
            });
        }
        let response = match &self.permission {
            Some(permission) => Box::pin(self.forward_unless_suspended(permission, request)).await,
            None => self.forward(request).await,
        };
        match response {
            Ok(response) => Ok(response),
            Err(HandleError::Stopped) => Err(Undelivered::Failed(SendError::Refused {
                to: "the container".into(),
                why: "it has just terminated".into(),
            })),
            Err(error) => {
                if let (HandleError::NoMemory { .. }, Some(report)) = (&error, &self.on_no_memory) {
                    report();
                }
                Ok(error_response(&error))
            }
        }
    }

    fn queued(&self) -> usize {
        self.container.queued()
    }
}

/// Wraps a body so that it fails after `silence` without a frame.
fn with_idle_timeout(body: Body, silence: Duration) -> Body {
    interruptible(body, move || async move {
        tokio::time::sleep(silence).await;
        format!("the pod sent no data for {} s", silence.as_secs())
    })
}

/// A body that fails with the message of `interrupt` if that completes while a frame is awaited.
fn interruptible<F>(body: Body, interrupt: impl Fn() -> F + Send + 'static) -> Body
where
    F: Future<Output = String> + Send + 'static,
{
    let parts = futures::stream::unfold(Some(body), move |body| {
        let interrupted = interrupt();
        async move {
            let mut body = body?;
            tokio::select! {
                biased;
                frame = body.frame() => Some((frame?, Some(body))),
                why = interrupted => Some((Err(why.into()), None)),
            }
        }
    });
    StreamBody::new(parts).boxed_unsync()
}

/// The response for a request that the guest failed.
fn error_response(error: &HandleError) -> Response<Body> {
    let status = match error {
        HandleError::Busy { .. } | HandleError::NoMemory { .. } => StatusCode::SERVICE_UNAVAILABLE,
        HandleError::Timeout(_) => StatusCode::GATEWAY_TIMEOUT,
        HandleError::BadResponse(_) => StatusCode::BAD_GATEWAY,
        HandleError::BadRequest(_) => StatusCode::BAD_REQUEST,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    let mut response = plain(status, &client_message(error));
    if let HandleError::Trap(_) | HandleError::OutOfMemory(_) = error {
        response.extensions_mut().insert(Trapped);
    }
    if let HandleError::Busy { retry_after } | HandleError::NoMemory { retry_after } = error {
        let seconds = retry_after.as_secs().max(1);
        response
            .headers_mut()
            .insert(header::RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// The reason that the client may see. The guest's own messages and function names appear only in
/// its log.
fn client_message(error: &HandleError) -> String {
    let what = match error {
        HandleError::Trap(_) => "it failed",
        HandleError::OutOfMemory(_) => "it ran out of memory",
        HandleError::Unprepared(_) => "its node could not create a sandbox for it",
        HandleError::BadResponse(_) => "it returned no valid response",
        _ => return error.to_string(),
    };
    format!("the pod could not handle this request: {what}; see its log")
}

#[cfg(test)]
mod tests {
    use super::*;
    use euston_network::{empty, full};

    #[tokio::test(start_paused = true)]
    async fn a_response_that_stalls_fails() {
        let silence = Duration::from_secs(5);
        let whole = with_idle_timeout(full("all"), silence)
            .collect()
            .await
            .unwrap();
        assert_eq!(whole.to_bytes(), "all");
        type Part = Result<hyper::body::Frame<bytes::Bytes>, euston_network::BoxError>;
        let never = StreamBody::new(futures::stream::pending::<Part>()).boxed_unsync();
        let error = with_idle_timeout(never, silence)
            .collect()
            .await
            .unwrap_err();
        assert!(error.to_string().contains("for 5 s"), "{error}");
        assert!(with_idle_timeout(empty(), silence).frame().await.is_none());
    }

    #[test]
    fn error_responses_hide_the_guests_messages() {
        let secret = "called from shop::pay_with".to_owned();
        for (error, expect) in [
            (HandleError::Trap(secret.clone()), "it failed"),
            (
                HandleError::OutOfMemory(secret.clone()),
                "ran out of memory",
            ),
            (HandleError::BadResponse(secret), "no valid response"),
            (
                HandleError::Timeout(Duration::from_millis(5)),
                "within 5 ms",
            ),
        ] {
            let message = client_message(&error);
            assert!(
                message.contains(expect) && !message.contains("shop"),
                "{message}"
            );
        }
    }
}
