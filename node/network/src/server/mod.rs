//! Serves HTTP on incoming connections, in front of the pod network.

mod accept;
mod acceptor;
mod head_timer;
mod linger;
mod placement;
mod progress;
mod timeouts;
mod trailers;
mod upgrade;

pub(crate) use accept::{ConnectionLimit, Slot, accept};
pub(crate) use acceptor::{Acceptors, Admit};
pub(crate) use head_timer::HeadTimer;
pub(crate) use placement::{Arrivals, CROWDED_MIN, Placement, is_crowded};
pub(crate) use progress::{Progress, is_without_guest};
pub(crate) use timeouts::{TimeoutStream, with_read_timeout};
pub(crate) use trailers::Trailers;
pub(crate) use upgrade::{Switched, Upgrade};

use crate::body::{Body, empty, plain};
use crate::error::{SendError, failure_status};
use crate::listeners::Listeners;
use crate::message::{self, HEAD_BYTES_MAX};
use euston_tls::ResponseBody;
use http::uri::Authority;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode, Version, header};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use std::convert::Infallible;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

/// A connection that sends no complete request head for this long is closed, idle ones included.
/// Common clients and proxies give up idle connections earlier by themselves, so that they do not
/// find one closed just as they use it.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(75);
/// Requests of one HTTP/2 connection at a time; more wait in the client.
const STREAMS_PER_CONNECTION_MAX: u32 = 1000;
/// The unread bytes of one HTTP/2 upload. They count against the connection's window, which other applications' requests need too.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 256 << 10;
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 16 * STREAM_WINDOW_BYTES;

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
        .timer(HeadTimer::default())
        .half_close(half_close)
        .header_read_timeout(HEADER_READ_TIMEOUT);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_header_list_size(HEAD_BYTES_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
        .keep_alive_interval(HEADER_READ_TIMEOUT);
    let trailers = Trailers::default();
    let io = trailers.stream(io);
    let service = service_fn(move |request: Request<Incoming>| {
        let (method, version, trailers) = (
            request.method().clone(),
            request.version(),
            trailers.clone(),
        );
        // hyper moves the future twice, and it has kilobytes. Allocating first lets the compiler build it in place.
        let response = Box::into_pin(Box::write(Box::new_uninit(), service.call(request)));
        async move {
            let response = trailers.divert(version, response.await?);
            Ok::<_, Infallible>(ResponseBody::answer(&method, response))
        }
    });
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(io), service);
    tokio::pin!(connection);
    // Each poll locks the token, so connections must not share one.
    let close = close.child_token();
    tokio::select! {
        biased;
        // Errors need no handling: hyper has reported them to the client if it could.
        _ = connection.as_mut() => return,
        () = close.cancelled() => connection.as_mut().graceful_shutdown(),
    }
    let _ = tokio::time::timeout(drain_max, connection).await;
}

/// Turns a request from a connection into the form that pods get, with its client's address if one is given. `port`
/// replaces a missing host. The error is the response to send instead.
#[allow(clippy::result_large_err)]
pub(crate) fn read_request(
    request: Request<Incoming>,
    port: u16,
    forwarded_for: Option<&HeaderValue>,
) -> Result<Request<Body>, Response<Body>> {
    let invalid = |why| plain(StatusCode::BAD_REQUEST, why);
    let (mut head, body) = request.into_parts();
    let authority = match message::authority(&head).map_err(invalid)? {
        Some(authority) => authority,
        // HTTP/1.0 knows no Host header; the node port is all that is known.
        None if head.version < Version::HTTP_11 => Authority::try_from(format!("localhost:{port}"))
            .map_err(|_| invalid("the node port cannot be written as a host"))?,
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
    Ok(Request::from_parts(head, boxed(body)))
}

/// Erases the type of a body. An empty one needs no allocation.
pub(crate) fn boxed(body: Incoming) -> Body {
    match body.is_end_stream() {
        true => empty(),
        false => body.map_err(Into::into).boxed_unsync(),
    }
}

/// Makes this the last response on its connection.
pub(crate) fn closing(mut response: Response<Body>) -> Response<Body> {
    let close = HeaderValue::from_static("close");
    response.headers_mut().insert(header::CONNECTION, close);
    response
}

/// Whether a connection ends with this response because another process has the node's sockets. An HTTP/2 connection ends
/// with a GOAWAY frame instead.
#[inline]
pub(crate) fn is_last(listeners: &Listeners, version: Version, response: &Response<Body>) -> bool {
    listeners.is_handed_over()
        && version < Version::HTTP_2
        && response.status() != StatusCode::SWITCHING_PROTOCOLS
}

/// The response to a client outside the cluster whose request reached no pod.
pub(crate) fn failure(error: &SendError) -> Response<Body> {
    if let SendError::Denied { .. } = error {
        // Do not reveal the policies to external clients.
        let why = "the cluster's network policies do not allow this";
        return plain(StatusCode::FORBIDDEN, why);
    }
    let status = failure_status(error);
    let mut response = plain(status, &error.to_string());
    if status == StatusCode::SERVICE_UNAVAILABLE {
        response
            .headers_mut()
            .insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::{Instant, sleep, timeout};

    #[tokio::test(start_paused = true)]
    async fn unread_uploads_do_not_hold_up_another_on_their_connection() {
        let service = service_fn(|request: Request<Incoming>| async move {
            if request.uri().path() == "/unread" {
                std::future::pending::<()>().await;
            }
            request.into_body().collect().await.unwrap();
            Ok(Response::new(empty()))
        });
        let (client, io) = tokio::io::duplex(1 << 16);
        tokio::spawn(serve(
            io,
            service,
            false,
            CancellationToken::new(),
            Duration::ZERO,
        ));
        let handshake =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(client));
        let (mut sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        let mut post = |url| {
            sender.send_request(
                Request::post(url)
                    .body(crate::body::full(vec![0; 2 << 20]))
                    .unwrap(),
            )
        };
        let _unread = Vec::from_iter((0..15).map(|_| post("http://a.example/unread")));
        sleep(Duration::from_secs(1)).await;
        let response = timeout(Duration::from_secs(10), post("http://b.example/")).await;
        assert_eq!(response.unwrap().unwrap().status(), 200);
    }

    #[tokio::test(start_paused = true)]
    async fn each_request_head_has_its_own_timeout() {
        let service = service_fn(|request: Request<Incoming>| async move {
            if request.uri().path() == "/slow" {
                sleep(HEADER_READ_TIMEOUT * 2).await;
            }
            Ok(Response::new(empty()))
        });
        let (mut client, io) = tokio::io::duplex(4096);
        let never = CancellationToken::new();
        tokio::spawn(serve(io, service, false, never, Duration::ZERO));
        let mut buffer = [0; 4096];
        for path in ["/", "/", "/slow", "/", "/"] {
            sleep(HEADER_READ_TIMEOUT * 2 / 3).await;
            let head = format!("GET {path} HTTP/1.1\r\nhost: a.example\r\n\r\n");
            client.write_all(head.as_bytes()).await.unwrap();
            let length = client.read(&mut buffer).await.unwrap();
            assert!(buffer[..length].starts_with(b"HTTP/1.1 200"), "{path}");
        }
        let idle_since = Instant::now();
        client.write_all(b"GET / HT").await.unwrap();
        let mut rest = Vec::new();
        let closed = timeout(HEADER_READ_TIMEOUT * 2, client.read_to_end(&mut rest));
        closed.await.unwrap().unwrap();
        assert_eq!(
            idle_since.elapsed().as_secs(),
            HEADER_READ_TIMEOUT.as_secs()
        );
    }
}
