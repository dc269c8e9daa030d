//! Adapts a container to a listener of the pod network, and a log to the sandbox's output.

use crate::heartbeat::PodPass;
use crate::logs::format::Stream;
use crate::logs::writer::LogWriter;
use crate::remote::pipe::Taps;
use crate::spin::Application;
use async_trait::async_trait;
use euston_network::traffic::Trapped;
use euston_network::{Body, HttpHandler, SendError, Undelivered, plain, restore_scheme};
use euston_sandbox::{Container, HandleError, Output, StdStream};
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Body as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// Requests for a suspended pod, new or in flight, wait this long before they fail. Usually the servers were only busy.
const STILL_MAX: Duration = Duration::from_secs(2);

const SUSPENDED: &str = "the pod is suspended: its node has lost contact with the control plane";

/// Optional response timeouts, in addition to the request timeout.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Pace {
    /// Until the response begins.
    pub(crate) start: Option<Duration>,
    /// Between two frames of its body.
    pub(crate) silence: Option<Duration>,
}

/// An HTTP container behind a port.
pub(crate) struct Listener {
    container: Container,
    /// Routes requests to the components of a Spin application.
    application: Option<Box<Application>>,
    /// Called for each request that is rejected for lack of memory.
    on_no_memory: Option<Box<dyn Fn() + Send + Sync>>,
    pass: Option<Arc<PodPass>>,
    pace: Pace,
    draining: AtomicBool,
    in_flight: AtomicUsize,
    idle: Notify,
}

impl Listener {
    pub(crate) fn new(container: Container, pass: Option<Arc<PodPass>>, pace: Pace) -> Self {
        Self {
            container,
            application: None,
            on_no_memory: None,
            pass,
            pace,
            draining: AtomicBool::new(false),
            in_flight: AtomicUsize::new(0),
            idle: Notify::new(),
        }
    }

    pub(crate) fn routing(self, application: Option<Application>) -> Self {
        Self {
            application: application.map(Box::new),
            ..self
        }
    }

    pub(crate) fn on_no_memory(self, report: impl Fn() + Send + Sync + 'static) -> Self {
        Self {
            on_no_memory: Some(Box::new(report)),
            ..self
        }
    }

    /// A listener with the same timeouts for the container that replaces this one.
    pub(crate) fn again(&self, container: Container) -> Self {
        Self::new(container, None, self.pace)
    }

    /// Refuses new requests and aborts those in flight.
    pub(crate) fn terminate(&self) {
        self.draining.store(true, Ordering::SeqCst);
        self.container.kill();
    }

    async fn ask(&self, mut request: Request<Body>) -> Result<Response<Body>, HandleError> {
        restore_scheme(&mut request);
        super::trace::attach(&mut request);
        let answering = async {
            match &self.application {
                // Boxed, so that other containers' requests do not carry its state.
                Some(application) => Box::pin(application.dispatcher.handle(request)).await,
                None => self.container.handle(request).await,
            }
        };
        let answer = match self.pace.start {
            // The timeout drops the future, which cancels the guest's request.
            Some(after) => tokio::time::timeout(after, answering)
                .await
                .unwrap_or(Err(HandleError::Timeout(after)))?,
            None => answering.await?,
        };
        Ok(match self.pace.silence {
            Some(silence) => answer.map(|body| steady(body, silence)),
            None => answer,
        })
    }

    /// A suspended guest cannot finish its requests, which would otherwise hang until their timeout.
    async fn ask_unless_suspended(
        &self,
        pass: &Arc<PodPass>,
        request: Request<Body>,
    ) -> Result<Response<Body>, HandleError> {
        let response = tokio::select! {
            biased;
            response = self.ask(request) => response?,
            () = pass.suspended_for(STILL_MAX) => return Ok(plain(StatusCode::SERVICE_UNAVAILABLE, SUSPENDED)),
        };
        // Only a complete body has a known length.
        if response.body().size_hint().exact().is_some() {
            return Ok(response);
        }
        let pass = pass.clone();
        Ok(response.map(|body| {
            interruptible(body, move || {
                let pass = pass.clone();
                async move {
                    pass.suspended_for(STILL_MAX).await;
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

/// Counts an in-flight request until it is dropped.
struct Counted<'a>(&'a Listener);

impl<'a> Counted<'a> {
    fn new(listener: &'a Listener) -> Self {
        listener.in_flight.fetch_add(1, Ordering::SeqCst);
        Self(listener)
    }
}

impl Drop for Counted<'_> {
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
        let _counted = Counted::new(self);
        if self.draining.load(Ordering::SeqCst) {
            return Err(Undelivered::Refused {
                request: Box::new(request),
                why: "the pod is terminating",
            });
        }
        if let Some(pass) = &self.pass
            && tokio::time::timeout(STILL_MAX, pass.given()).await.is_err()
        {
            return Err(Undelivered::Refused {
                request: Box::new(request),
                why: SUSPENDED,
            });
        }
        let response = match &self.pass {
            Some(pass) => Box::pin(self.ask_unless_suspended(pass, request)).await,
            None => self.ask(request).await,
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
                Ok(answer(&error))
            }
        }
    }

    fn queued(&self) -> usize {
        self.container.queued()
    }
}

/// Wraps a body so that it fails after `silence` without a frame.
fn steady(body: Body, silence: Duration) -> Body {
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
fn answer(error: &HandleError) -> Response<Body> {
    let status = match error {
        HandleError::Busy { .. } | HandleError::NoMemory { .. } => StatusCode::SERVICE_UNAVAILABLE,
        HandleError::Timeout(_) => StatusCode::GATEWAY_TIMEOUT,
        HandleError::BadResponse(_) => StatusCode::BAD_GATEWAY,
        HandleError::BadRequest(_) => StatusCode::BAD_REQUEST,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    let mut response = plain(status, &told(error));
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
fn told(error: &HandleError) -> String {
    let what = match error {
        HandleError::Trap(_) => "it failed",
        HandleError::OutOfMemory(_) => "it ran out of memory",
        HandleError::Unprepared(_) => "its node could not create a sandbox for it",
        HandleError::BadResponse(_) => "it returned no valid response",
        _ => return error.to_string(),
    };
    format!("the pod could not handle this request: {what}; see its log")
}

/// A container's stdout and stderr: to its log, and to the clients that are attached.
pub(crate) struct ToLog {
    pub(crate) log: Arc<LogWriter>,
    pub(crate) taps: Taps,
    /// Its spec says `tty: true`.
    pub(crate) tty: bool,
}

impl Output for ToLog {
    fn is_terminal(&self) -> bool {
        self.tty
    }

    fn write(&self, stream: StdStream, bytes: &[u8]) {
        self.taps.offer(stream, bytes);
        let stream = match stream {
            StdStream::Stdout => Stream::Stdout,
            StdStream::Stderr => Stream::Stderr,
        };
        self.log.write(stream, bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use euston_network::{empty, full};

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_stalls_breaks_off() {
        let silence = Duration::from_secs(5);
        let whole = steady(full("all"), silence).collect().await.unwrap();
        assert_eq!(whole.to_bytes(), "all");
        type Part = Result<hyper::body::Frame<bytes::Bytes>, euston_network::BoxError>;
        let never = StreamBody::new(futures::stream::pending::<Part>()).boxed_unsync();
        let error = steady(never, silence).collect().await.unwrap_err();
        assert!(error.to_string().contains("for 5 s"), "{error}");
        assert!(steady(empty(), silence).frame().await.is_none());
    }

    #[test]
    fn clients_learn_nothing_of_what_a_guest_is_made_of() {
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
            let told = told(&error);
            assert!(told.contains(expect) && !told.contains("shop"), "{told}");
        }
    }
}
