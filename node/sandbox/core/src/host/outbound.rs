//! `wasi:http/outgoing-handler`: the requests that a guest sends, over the [`OutboundHttp`] it was
//! given.

use crate::error::OutboundError;
use crate::http::body::Body;
use crate::http::memory_budget::HttpMemoryBudget;
use crate::spec::{OutboundHttp, OutboundOptions};
use crate::trace::{TraceScope, Traced};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::Sleep;
use wasmtime_wasi_http::{
    DEFAULT_FORBIDDEN_HEADERS, Error, RequestOptions, Result, WasiBody, WasiHttpHooks,
};

/// Exchanges one sandbox may have open at once; more fail with `connection-limit-reached`, which
/// the guest can handle.
const EXCHANGES_MAX: usize = 128;
/// Each takes up to six of the sandbox's handles.
const RESIDENT_EXCHANGES_MAX: usize = 512;

/// The trace context headers (<https://www.w3.org/TR/trace-context/>).
static TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
static TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

type Done = Box<dyn Future<Output = Result<()>> + Send>;

/// The policy of one sandbox's `wasi:http`.
pub(crate) struct Hooks {
    network: Arc<dyn OutboundHttp>,
    request_timeout: Duration,
    open: Arc<AtomicUsize>,
    exchanges_max: usize,
    /// The trace headers of the current request.
    trace: Vec<(HeaderName, HeaderValue)>,
    pub(crate) scope: TraceScope,
    pub(crate) hoard: HttpMemoryBudget,
}

impl Hooks {
    pub(crate) fn new(network: &Arc<dyn OutboundHttp>, request_timeout: Duration) -> Self {
        Self {
            network: Arc::clone(network),
            request_timeout,
            open: Arc::new(AtomicUsize::new(0)),
            exchanges_max: EXCHANGES_MAX,
            trace: Vec::new(),
            scope: TraceScope::default(),
            hoard: HttpMemoryBudget::default(),
        }
    }

    pub(crate) fn is_leaking_exchanges(&self) -> bool {
        self.open.load(Ordering::Relaxed) > EXCHANGES_MAX / 8
    }

    /// Begins a request. What the guest sends belongs to its trace, unless the guest names another.
    pub(crate) fn begin(&mut self, request: &http::Request<Body>) {
        self.hoard.reset_bodies();
        self.enter(TraceContext::of(request.headers(), request.extensions()));
    }

    pub(crate) fn enter(&mut self, trace: TraceContext) {
        self.scope.leave(0);
        self.scope.enter(0, trace.span.as_ref());
        self.trace = trace.headers;
    }

    /// Prepares a sandbox that serves all requests of its container.
    pub(crate) fn make_resident(&mut self) {
        self.exchanges_max = RESIDENT_EXCHANGES_MAX;
        // A bucket keeps the scope with which it was opened.
        self.scope = TraceScope::shared();
    }
}

/// The trace of an incoming request.
#[derive(Clone, Default)]
pub(crate) struct TraceContext {
    span: Option<Traced>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

impl TraceContext {
    pub(crate) fn of(headers: &HeaderMap, extensions: &http::Extensions) -> Self {
        let names = [&TRACEPARENT, &TRACESTATE].into_iter();
        let found = names.filter_map(|name| Some((name.clone(), headers.get(name)?.clone())));
        Self {
            span: extensions.get().cloned(),
            headers: found.collect(),
        }
    }

    pub(crate) fn inject(self, headers: &mut HeaderMap) {
        match self.span {
            Some(span) => span.0.inject(headers),
            None => headers.extend(self.headers),
        }
    }
}

impl WasiHttpHooks for Hooks {
    /// Services inside a cluster speak plain HTTP.
    fn default_scheme(&mut self) -> Option<http::uri::Scheme> {
        Some(http::uri::Scheme::HTTP)
    }

    fn is_forbidden_header(&mut self, name: &HeaderName) -> bool {
        // The constant would be built and dropped at each call.
        static FORBIDDEN: [HeaderName; 9] = DEFAULT_FORBIDDEN_HEADERS;
        self.hoard.one_more_header() || FORBIDDEN.contains(name)
    }

    /// wasmtime calls this first for each body.
    fn p2_outgoing_body_buffer_chunks(&mut self) -> usize {
        self.hoard.one_more_body();
        self.hoard.buffer().writes
    }

    fn p2_outgoing_body_chunk_size(&mut self) -> usize {
        self.hoard.buffer().bytes
    }

    fn send_request(
        &mut self,
        mut request: http::Request<WasiBody>,
        options: Option<RequestOptions>,
        _processed: Done,
    ) -> Box<dyn Future<Output = Result<(http::Response<WasiBody>, Done)>> + Send> {
        let (traced, headers) = (self.scope.current(), request.headers_mut());
        if !headers.contains_key(&TRACEPARENT) {
            match &traced {
                Some(span) => span.0.inject(headers),
                None => headers.extend(self.trace.iter().cloned()),
            }
        }
        // For a call to another component of the container, which has no span of its own.
        if let Some(traced) = traced {
            request.extensions_mut().insert(traced);
        }
        let network = Arc::clone(&self.network);
        let exchange = Exchange::open(&self.open, self.exchanges_max);
        // A call is not cut short while the request that caused it may still wait.
        let default = self
            .request_timeout
            .max(OutboundOptions::default().first_byte_timeout);
        let mut options = options.unwrap_or_default();
        options.first_byte_timeout.get_or_insert(default);
        options.between_bytes_timeout.get_or_insert(default);
        Box::new(async move {
            let exchange = exchange.ok_or(Error::ConnectionLimitReached)?;
            let response = send(network, request, Some(options), exchange).await?;
            let done: Done = Box::new(async { Ok(()) });
            Ok((response, done))
        })
    }
}

async fn send(
    network: Arc<dyn OutboundHttp>,
    request: http::Request<WasiBody>,
    options: Option<RequestOptions>,
    exchange: Exchange,
) -> Result<http::Response<WasiBody>> {
    let defaults = OutboundOptions::default();
    let asked = options.unwrap_or_default();
    let options = OutboundOptions {
        connect_timeout: asked.connect_timeout.unwrap_or(defaults.connect_timeout),
        first_byte_timeout: asked
            .first_byte_timeout
            .unwrap_or(defaults.first_byte_timeout),
        between_bytes_timeout: asked
            .between_bytes_timeout
            .unwrap_or(defaults.between_bytes_timeout),
        use_tls: request.uri().scheme() == Some(&http::uri::Scheme::HTTPS),
    };
    let request = request.map(|body| body.map_err(Into::into).boxed_unsync());
    let head_timeout = options
        .connect_timeout
        .saturating_add(options.first_byte_timeout);
    let response = tokio::time::timeout(head_timeout, network.send(request, options))
        .await
        .map_err(|_| Error::ConnectionReadTimeout)?
        .map_err(error_code)?;
    Ok(response.map(|body| {
        TimedBody {
            body,
            pause: options.between_bytes_timeout,
            sleep: None,
            _exchange: exchange,
        }
        .boxed_unsync()
    }))
}

fn error_code(error: OutboundError) -> Error {
    match error {
        OutboundError::Dns(_) => Error::DnsError {
            // The DNS response code for a name that does not exist.
            rcode: Some("NXDOMAIN".to_owned()),
            info_code: None,
        },
        OutboundError::ConnectionRefused => Error::ConnectionRefused,
        OutboundError::Timeout => Error::ConnectionTimeout,
        OutboundError::Certificate(_) => Error::TlsCertificateError,
        OutboundError::Denied(_) => Error::HttpRequestDenied,
        OutboundError::Other(reason) => Error::InternalError(Some(reason)),
    }
}

/// Counts one open exchange for as long as it lives.
struct Exchange(Arc<AtomicUsize>);

impl Exchange {
    fn open(count: &Arc<AtomicUsize>, max: usize) -> Option<Self> {
        let exchange = Self(Arc::clone(count));
        // Over the limit, dropping `exchange` undoes the increment.
        (count.fetch_add(1, Ordering::Relaxed) < max).then_some(exchange)
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A response body that fails when it pauses for too long.
struct TimedBody {
    body: Body,
    pause: Duration,
    /// Set while the reader waits for a frame.
    sleep: Option<Pin<Box<Sleep>>>,
    _exchange: Exchange,
}

impl http_body::Body for TimedBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>>>> {
        match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Ready(Some(Ok(frame))) => {
                self.sleep = None;
                Poll::Ready(Some(Ok(frame)))
            }
            Poll::Ready(Some(Err(error))) => Poll::Ready(Some(Err(Error::InternalError(Some(
                format!("the response was interrupted: {error}"),
            ))))),
            Poll::Ready(None) => Poll::Ready(None),
            Poll::Pending => {
                let pause = self.pause;
                let sleep = || Box::pin(tokio::time::sleep(pause));
                ready!(self.sleep.get_or_insert_with(sleep).as_mut().poll(cx));
                Poll::Ready(Some(Err(Error::ConnectionReadTimeout)))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::body::{empty, full};
    use http_body_util::StreamBody;
    use tokio::time::Instant;

    #[test]
    fn open_exchanges_are_bounded_and_counted_back() {
        let count = Arc::new(AtomicUsize::new(0));
        let mut open: Vec<Exchange> = (0..EXCHANGES_MAX)
            .map(|_| Exchange::open(&count, EXCHANGES_MAX).expect("room"))
            .collect();
        assert!(Exchange::open(&count, EXCHANGES_MAX).is_none());
        assert!(
            Exchange::open(&count, EXCHANGES_MAX).is_none(),
            "a refusal takes no room"
        );
        open.pop();
        open.push(Exchange::open(&count, EXCHANGES_MAX).expect("room again"));
        drop(open);
        assert_eq!(count.load(Ordering::Relaxed), 0);
    }

    /// Responds with a body that stalls after one frame. Never responds to `/never`.
    struct Stuck;

    #[async_trait::async_trait]
    impl OutboundHttp for Stuck {
        async fn send(
            &self,
            request: http::Request<Body>,
            _options: OutboundOptions,
        ) -> std::result::Result<http::Response<Body>, OutboundError> {
            if request.uri().path() == "/never" {
                std::future::pending::<()>().await;
            }
            if request.uri().path() == "/whole" {
                return Ok(http::Response::new(full("whole")));
            }
            let stuck = futures::StreamExt::chain(
                futures::stream::iter([Ok(Frame::data(Bytes::from_static(b"some")))]),
                futures::stream::pending(),
            );
            Ok(http::Response::new(Body::new(StreamBody::new(stuck))))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_without_timeouts_may_take_as_long_as_its_containers_requests() {
        let network: Arc<dyn OutboundHttp> = Arc::new(Stuck);
        for (request_timeout, expect) in [(30, 600), (3600, 3600)] {
            let mut hooks = Hooks::new(&network, Duration::from_secs(request_timeout));
            let body = empty().map_err(|_| Error::HttpProtocolError).boxed_unsync();
            let request = http::Request::get("http://a/stuck").body(body).unwrap();
            let call = hooks.send_request(request, None, Box::new(async { Ok(()) }));
            let (response, _) = Box::into_pin(call).await.unwrap();
            let start = Instant::now();
            assert!(response.into_body().collect().await.is_err());
            assert_eq!(start.elapsed().as_secs(), expect);
        }
    }

    #[tokio::test]
    async fn the_guests_time_limits_hold_whatever_the_network_does() {
        let short = Some(Duration::from_millis(5));
        for (path, options, expect) in [
            (
                "/never",
                RequestOptions {
                    connect_timeout: short,
                    first_byte_timeout: short,
                    between_bytes_timeout: None,
                },
                Err("ConnectionReadTimeout"),
            ),
            (
                "/stuck",
                RequestOptions {
                    between_bytes_timeout: short,
                    ..RequestOptions::default()
                },
                Err("ConnectionReadTimeout"),
            ),
            ("/whole", RequestOptions::default(), Ok("whole")),
            (
                "/whole",
                RequestOptions {
                    // Effectively no timeout; must not overflow.
                    between_bytes_timeout: Some(Duration::MAX),
                    first_byte_timeout: Some(Duration::MAX),
                    connect_timeout: Some(Duration::MAX),
                },
                Ok("whole"),
            ),
        ] {
            let count = Arc::new(AtomicUsize::new(0));
            let exchange = Exchange::open(&count, EXCHANGES_MAX).expect("room");
            let body = empty().map_err(|_| Error::HttpProtocolError).boxed_unsync();
            let request = http::Request::get(format!("http://a{path}"))
                .body(body)
                .expect("a request");
            let got = match send(Arc::new(Stuck), request, Some(options), exchange).await {
                Ok(response) => response
                    .into_body()
                    .collect()
                    .await
                    .map(|body| String::from_utf8_lossy(&body.to_bytes()).into_owned()),
                Err(error) => Err(error),
            };
            let got = got.map_err(|error| format!("{error:?}"));
            assert_eq!(got.as_deref().map_err(String::as_str), expect, "{path}");
            assert_eq!(count.load(Ordering::Relaxed), 0, "{path}: closed");
        }
    }
}
