//! Serves HTTP on incoming connections, in front of the pod network.

use crate::message::{self, HEAD_BYTES_MAX};
use crate::netpolicy::Peer;
use crate::{Body, PodNet, Undelivered, plain};
use euston_tls::ResponseBody;
use http::uri::Authority;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

/// A connection that sends no complete request head for this long is closed, idle ones included.
/// Common clients and proxies give up idle connections earlier by themselves, so that they do not
/// find one closed just as they use it.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(75);
/// Requests of one HTTP/2 connection at a time; more wait in the client.
const STREAMS_PER_CONNECTION_MAX: u32 = 1000;

static FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
static FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");

/// Serves a connection until it ends, or for at most `drain_max` after `close`. With `half_close`,
/// a client that shuts down its write side still gets its response, but a disconnect goes
/// unnoticed.
pub(crate) async fn serve<S>(
    io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    service: S,
    half_close: bool,
    close: CancellationToken,
    drain_max: Duration,
) where
    S: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .half_close(half_close)
        .header_read_timeout(HEADER_READ_TIMEOUT);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(HEAD_BYTES_MAX)
        .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
        .keep_alive_interval(HEADER_READ_TIMEOUT);
    let service = service_fn(move |request: Request<Incoming>| {
        let method = request.method().clone();
        let answer = service.call(request);
        async move {
            answer
                .await
                .map(|answer| ResponseBody::answer(&method, answer))
        }
    });
    let connection = builder.serve_connection(TokioIo::new(io), service);
    tokio::pin!(connection);
    tokio::select! {
        // Errors need no handling: hyper has reported them to the client if it could.
        _ = connection.as_mut() => return,
        () = close.cancelled() => connection.as_mut().graceful_shutdown(),
    }
    let _ = tokio::time::timeout(drain_max, connection).await;
}

impl PodNet {
    /// Speaks HTTP on a connection to an HTTP component of this node, until the client closes it. Dropping the
    /// future closes it at once.
    pub(crate) async fn serve_handler(
        self: Arc<Self>,
        from: Option<Peer>,
        to: SocketAddr,
        io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) {
        let service = service_fn(move |request: Request<Incoming>| {
            let (net, from) = (self.clone(), from.clone());
            async move {
                Ok::<_, Infallible>(match inward(request, to.port(), None) {
                    Ok(request) => net.answer_at(from, to, request).await,
                    Err(response) => response,
                })
            }
        });
        let never = CancellationToken::new();
        serve(io, service, true, never, Duration::ZERO).await;
    }

    async fn answer_at(
        &self,
        from: Option<Peer>,
        to: SocketAddr,
        mut request: Request<Body>,
    ) -> Response<Body> {
        let pod = self.policies().peer(to.ip());
        let inbound = self.inbound(from.as_ref(), &pod, &mut request);
        let mut outcome = self.deliver_local(to, request).await;
        inbound.finish(&mut outcome);
        match outcome {
            Ok(response) => message::normalize_response(response),
            Err(Undelivered::Refused { why, .. }) => plain(StatusCode::SERVICE_UNAVAILABLE, why),
            Err(Undelivered::Failed(error)) => plain(StatusCode::BAD_GATEWAY, &error.to_string()),
        }
    }
}

/// Turns a request from a connection into the form that pods get, with its client's address if one is given. `port`
/// replaces a missing host. The error is the response to send instead.
#[allow(clippy::result_large_err)]
pub(crate) fn inward(
    request: Request<Incoming>,
    port: u16,
    forwarded_for: Option<&HeaderValue>,
) -> Result<Request<Body>, Response<Body>> {
    let invalid = |why| plain(StatusCode::BAD_REQUEST, why);
    let (mut head, body) = request.into_parts();
    let authority = match message::authority(&head).map_err(invalid)? {
        Some(authority) => authority,
        // HTTP/1.0 knows no Host header; the node port is all that is known.
        None if head.version < http::Version::HTTP_11 => {
            Authority::try_from(format!("localhost:{port}"))
                .map_err(|_| invalid("the node port cannot be written as a host"))?
        }
        None => return Err(invalid("HTTP/1.1 requires a Host header")),
    };
    if let Some(response) = message::own_response(&head) {
        return Err(response);
    }
    message::normalize_request(&mut head, authority).map_err(invalid)?;
    if let Some(forwarded_for) = forwarded_for {
        let headers = &mut head.headers;
        headers.append(&FORWARDED_FOR, forwarded_for.clone());
        message::join(headers, &FORWARDED_FOR, ", ");
        let http = HeaderValue::from_static("http");
        headers.entry(&FORWARDED_PROTO).or_insert(http);
    }
    let body = body.map_err(Into::into).boxed_unsync();
    Ok(Request::from_parts(head, body))
}
