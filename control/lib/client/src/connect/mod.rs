//! A `kube::Client` with failover: it stays with one server, and tries the others in turn when that
//! fails.
//!
//! Requests go to `https://kubernetes.default.svc`, a name that every server's certificate carries,
//! so any address of a server works. A server that stops responding is detected within two seconds
//! on a fast link ([`silence`]). Its watches then fail, and callers restart them on a connection to
//! the next server.

mod address;
mod dial;
mod servers;
mod silence;

use std::error::Error as _;
use std::sync::atomic::Ordering;
use std::time::Duration;

use euston_tls::{H2_CONNECTION_WINDOW, H2_STREAM_WINDOW, Identity, TlsError};
use http::header::USER_AGENT;
use http::uri::{Authority, Scheme};
use http::{HeaderValue, Request, Response, StatusCode, Uri};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::capture_connection;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kube::client::Body;

use crate::errors::Unsent;
pub use address::{AddressError, DEFAULT_PORT, ServerAddress};
use dial::{Dial, Via};
pub use servers::Servers;

/// The name that every server's certificate carries, whatever its address.
pub const SERVER_NAME: &str = "kubernetes.default.svc";

/// The user agent, which is also the default field manager (`metadata.managedFields`).
const AGENT: HeaderValue = HeaderValue::from_static(concat!("euston/", env!("CARGO_PKG_VERSION")));

/// The idle time after which a server is pinged. [`silence`] decides when it has failed.
const PING_INTERVAL: Duration = Duration::from_millis(750);
/// A fallback for a peer that also accepts no more data, so that the connection is not read. Far
/// longer than any stall of either side, because hyper checks the timeout before it reads.
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout for the response head. It exceeds the server's own limit of 60 s, whose error is
/// more informative.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(65);
/// After a 503, the connection's other streams (mostly watches) continue for a random time between
/// this and twice this. That covers an election, and soon moves watches off a server that has lost
/// its quorum.
const CUT_AFTER: Duration = Duration::from_secs(3);

/// Returns a client for `servers` that trusts `ca_pem` and authenticates as `identity`, and a
/// handle that changes the servers and the identity. It connects on the first request.
///
/// # Errors
/// When a certificate or key is not usable.
///
/// # Panics
/// Outside a tokio runtime.
pub fn connect(
    servers: Vec<ServerAddress>,
    ca_pem: &str,
    identity: Option<&Identity>,
) -> Result<(kube::Client, Servers), TlsError> {
    let servers = Servers::new(servers, ca_pem, identity)?;
    let http: Client<Dial, Body> = Client::builder(TokioExecutor::new())
        .timer(TokioTimer::new())
        .pool_timer(TokioTimer::new())
        .http2_keep_alive_interval(PING_INTERVAL)
        .http2_keep_alive_timeout(PING_TIMEOUT)
        .http2_keep_alive_while_idle(true)
        .http2_initial_stream_window_size(H2_STREAM_WINDOW)
        .http2_initial_connection_window_size(H2_CONNECTION_WINDOW)
        .build(Dial(servers.clone()));
    let list = servers.clone();
    let service = tower::service_fn(move |request: Request<Body>| {
        let (http, servers) = (http.clone(), list.clone());
        async move { send(&http, &servers, request).await }
    });
    Ok((kube::Client::new(service, "default"), servers))
}

type SendError = Box<dyn std::error::Error + Send + Sync>;

async fn send(
    http: &Client<Dial, Body>,
    servers: &Servers,
    mut request: Request<Body>,
) -> Result<Response<Incoming>, SendError> {
    let mut uri = std::mem::take(request.uri_mut()).into_parts();
    uri.scheme = Some(Scheme::HTTPS);
    uri.authority = Some(Authority::from_static(SERVER_NAME));
    *request.uri_mut() = Uri::from_parts(uri)?;
    let headers = request.headers_mut();
    headers.entry(USER_AGENT).or_insert(AGENT);
    let connection = capture_connection(&mut request);
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, http.request(request))
        .await
        .map_err(|_| format!("no response within {RESPONSE_TIMEOUT:?}"))?
        .map_err(|e| classify(&e))?;
    // The server is up but has no quorum. Send the next request to another one.
    if response.status() == StatusCode::SERVICE_UNAVAILABLE
        && let Some(via) = response.extensions().get::<Via>()
        && servers.give_up(&via.server)
    {
        if let Some(connected) = connection.connection_metadata().as_ref() {
            connected.poison();
        }
        tracing::debug!(server = %via.server, "a server is unavailable; switching to another");
        cut_later(via);
    }
    Ok(response)
}

/// Marks the failures before a server has processed the request. For those of HTTP/2, see RFC 9113, 8.7.
fn classify(error: &hyper_util::client::legacy::Error) -> SendError {
    let is_refusal = |error: &h2::Error| match error.reason() {
        Some(h2::Reason::NO_ERROR) => error.is_remote() && error.is_go_away(),
        Some(h2::Reason::REFUSED_STREAM) => error.is_remote(),
        _ => false,
    };
    let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
    let is_unsent = error.is_connect()
        || causes.any(|cause| {
            cause.downcast_ref().is_some_and(hyper::Error::is_canceled)
                || cause.downcast_ref().is_some_and(is_refusal)
        });
    match is_unsent {
        true => Box::new(Unsent(euston_tls::chain(error))),
        false => euston_tls::chain(error).into(),
    }
}

/// Closes a connection after a delay. Takes effect once per connection, however many of its
/// requests failed.
fn cut_later(via: &Via) {
    if via.doomed.swap(true, Ordering::Relaxed) {
        return;
    }
    let cut = via.cut.clone();
    let after = CUT_AFTER.mul_f64(rand::random_range(1.0..=2.0));
    tokio::spawn(async move {
        tokio::time::sleep(after).await;
        cut.cancel();
    });
}
