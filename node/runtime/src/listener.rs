//! Passes HTTP requests from the pod network to an application.

use crate::capabilities::Terminate;
use crate::deliveries::{self, EventPaths};
use crate::fencing;
use crate::first_calls::Recorder;
use crate::host::trace;
use crate::response::{await_content, error_response, is_open_trailers_only};
use crate::site::{Served, Site};
use crate::triggers::http::Dispatcher;
use async_trait::async_trait;
use euston_network::internal::{EventDelivery, UpgradePorts, WithoutGuest};
use euston_network::{Body, CPU_BOUND, HttpHandler, SendError, Undelivered, plain, restore_scheme};
use euston_sandbox::{Container, HandleError, HandlerStart, PeerAddress, Permission};
use euston_site::names;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Body as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// Requests for a suspended pod, new or in flight, wait this long before they fail. Usually the servers were only busy.
const SUSPENSION_MAX: Duration = Duration::from_secs(2);

const ONLY_EVENTS: &str = "this path takes only event deliveries";
const SUSPENDED: &str = "the pod is suspended: its node has lost contact with the control plane";

/// The request timeout, and the optional ones of its response.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ResponseTimeouts {
    pub(crate) request: Duration,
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
    site: Option<Arc<Site>>,
    /// Set for a resident container.
    upgrades: Option<Arc<UpgradePorts>>,
    /// Called for each request that is rejected for lack of memory.
    on_no_memory: Option<Box<dyn Fn() + Send + Sync>>,
    permission: Option<Arc<dyn Permission>>,
    timeouts: ResponseTimeouts,
    event_paths: Option<Arc<EventPaths>>,
    recorder: Arc<Recorder>,
    is_standby: bool,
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
        event_paths: Option<Arc<EventPaths>>,
        recorder: Arc<Recorder>,
    ) -> Self {
        Self {
            container,
            dispatcher,
            site: None,
            upgrades: None,
            on_no_memory: None,
            permission,
            timeouts,
            event_paths,
            recorder,
            is_standby: false,
            draining: AtomicBool::new(false),
            in_flight: AtomicUsize::new(0),
            idle: Notify::new(),
        }
    }

    pub(crate) fn on_no_memory(mut self, report: Box<dyn Fn() + Send + Sync>) -> Self {
        self.on_no_memory = Some(report);
        self
    }

    pub(crate) fn with_site(mut self, site: Option<Arc<Site>>) -> Self {
        self.site = site;
        self
    }

    pub(crate) fn with_upgrades(mut self, ports: &Arc<UpgradePorts>) -> Self {
        self.upgrades = self.container.is_resident().then(|| ports.clone());
        self
    }

    pub(crate) fn for_standby(mut self) -> Self {
        self.is_standby = true;
        self
    }

    /// Whether it serves one component without a manifest.
    pub(crate) fn is_standalone(&self) -> bool {
        self.dispatcher.is_none()
    }

    /// A listener with the same settings for a copy of the container.
    pub(crate) fn for_copy(&self, container: Container) -> Self {
        Self::new(
            container,
            None,
            None,
            self.timeouts,
            self.event_paths.clone(),
            self.recorder.clone(),
        )
        .with_site(self.site.clone())
        .for_standby()
    }

    /// Refuses a response of the site that was rewritten to a path for events.
    fn unless_event_path(&self, response: Response<Body>) -> Response<Body> {
        if let Some(paths) = &self.event_paths
            && let Some((_, file)) = names::rewritten(response.headers())
            && names::aliases(file).any(|path| paths.protects(path))
        {
            return plain(StatusCode::FORBIDDEN, ONLY_EVENTS);
        }
        response
    }

    /// Sends an upgrade request to a worker's socket. Returns the request if there is none.
    async fn upgrade(
        &self,
        ports: &UpgradePorts,
        request: Request<Body>,
    ) -> Result<Response<Body>, Box<Request<Body>>> {
        let after = self.timeouts.start.unwrap_or(self.timeouts.request);
        // Workers announce their sockets while they start.
        if tokio::time::timeout(after, self.container.listened(&[]))
            .await
            .is_err()
        {
            return Ok(error_response(&HandleError::Timeout(after)));
        }
        Ok(ports.send(request, after)?.await)
    }

    async fn forward(&self, mut request: Request<Body>) -> Result<Response<Body>, HandleError> {
        restore_scheme(&mut request);
        trace::attach(&mut request);
        if self.container.is_resident()
            && let Some(ip) = euston_network::source_address(&request)
        {
            request.extensions_mut().insert(PeerAddress::from(ip));
        }
        let responding = async {
            match &self.dispatcher {
                // Boxed, so that other containers' requests do not carry its state.
                Some(dispatcher) => Box::pin(dispatcher.handle(request)).await,
                None => self.container.handle(request).await,
            }
        };
        let mut response = match self.timeouts.start {
            Some(after) => tokio::time::timeout(after, responding)
                .await
                .unwrap_or(Err(HandleError::Timeout(after)))?,
            None => responding.await?,
        };
        if let Some(silence) = self
            .timeouts
            .silence
            .filter(|_| !response.body().is_end_stream())
        {
            response = response.map(|body| with_idle_timeout(body, silence));
        }
        if is_open_trailers_only(&response) {
            response = Box::pin(await_content(response)).await;
        }
        Ok(response)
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

/// A standby has no worker that stops it, and its container would be killed with the last handle.
impl Drop for Listener {
    fn drop(&mut self) {
        if self.is_standby
            && self.container.usage().in_flight > 0
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let (container, dispatcher) = (self.container.clone(), self.dispatcher.take());
            let grace = self.timeouts.request;
            runtime.spawn(async move {
                container.stop(grace).await;
                drop(dispatcher);
            });
        }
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
    async fn handle(&self, mut request: Request<Body>) -> Result<Response<Body>, Undelivered> {
        // Count before checking the flag. `drain` sets the flag and then reads the count, so at
        // least one side sees the other.
        let _in_flight = InFlight::new(self);
        if self.draining.load(Ordering::SeqCst)
            || self.container.is_resident() && self.container.exit().is_some()
        {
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
        let delivery = request.extensions_mut().remove::<EventDelivery>();
        if let Some(paths) = &self.event_paths {
            if !paths.allows(&request, delivery.as_ref()) {
                return Ok(plain(StatusCode::FORBIDDEN, ONLY_EVENTS));
            }
            if delivery
                .as_ref()
                .is_some_and(|one| !paths.route(&mut request, one))
            {
                return Err(Undelivered::Refused {
                    request: Box::new(request),
                    why: "the pod's release does not have this subscription",
                });
            }
        }
        let mut asks_if_cpu_bound = false;
        if deliveries::has_reserved(request.headers()) {
            asks_if_cpu_bound = request.headers_mut().remove(&CPU_BOUND).is_some();
            deliveries::unmark(request.headers_mut());
        }
        // Before the site, because a page and a WebSocket may have the same path.
        if let Some(ports) = &self.upgrades
            && UpgradePorts::is_asked(&request)
        {
            match Box::pin(self.upgrade(ports, request)).await {
                Ok(response) => return Ok(response),
                Err(ordinary) => request = *ordinary,
            }
        }
        // Before the recorder, whose few samples are for the handler.
        let mut page = None;
        if let Some(site) = &self.site
            && (delivery.is_none() || !site.has_handler)
        {
            let (head, body) = request.into_parts();
            match site.serve(&head).await {
                Served::Response(response) => {
                    let mut response = self.unless_event_path(response);
                    response.extensions_mut().insert(WithoutGuest);
                    return Ok(response);
                }
                Served::Passed(wanted) => page = wanted,
            }
            request = Request::from_parts(head, body);
        }
        let call = self.recorder.begin(&request, delivery.as_ref());
        if let Some(delivery) = delivery {
            deliveries::mark(request.headers_mut(), &delivery);
            request
                .extensions_mut()
                .insert(HandlerStart(delivery.start));
        }
        let response = match &self.permission {
            Some(permission) => Box::pin(self.forward_unless_suspended(permission, request)).await,
            None => self.forward(request).await,
        };
        if let Some(mut call) = call {
            call.end(&response);
        }
        let mut response = match response {
            Ok(response) => response,
            Err(HandleError::Stopped) => {
                return Err(Undelivered::Failed(SendError::Refused {
                    to: "the container".into(),
                    why: "it terminated before the request was complete".into(),
                }));
            }
            Err(error) => {
                if let (HandleError::NoMemory { .. }, Some(report)) = (&error, &self.on_no_memory) {
                    report();
                }
                error_response(&error)
            }
        };
        if response.status() == StatusCode::NOT_FOUND
            && let (Some(site), Some(page)) = (&self.site, page)
        {
            let page = Box::pin(site.fallback(page)).await;
            response = page.map_or(response, |page| self.unless_event_path(page));
        }
        if asks_if_cpu_bound {
            let answer = u16::from(self.container.is_cpu_bound());
            let _ = response.headers_mut().try_insert(&CPU_BOUND, answer.into());
        }
        Ok(response)
    }

    fn is_starting(&self) -> bool {
        self.container.is_starting()
    }

    fn refuses_connections(&self) -> bool {
        self.draining.load(Ordering::SeqCst)
            && self.upgrades.as_ref().is_some_and(|ports| ports.is_used())
    }

    fn queued(&self) -> usize {
        self.container.queued()
    }

    fn unattended(&self) -> usize {
        self.container.unattended()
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
}
