//! A `kube::Client` with failover: it stays with one server, and tries the others in turn when that
//! fails.
//!
//! Requests go to `https://kubernetes.default.svc`, a name that every server's certificate carries,
//! so any address of a server works. A server that stops responding is detected within two seconds
//! on a fast link ([`silence`]). Its watches then fail, and callers restart them on a connection to
//! the next server.

mod address;
mod dial;
mod pools;
mod servers;
mod silence;
mod via;

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use euston_tls::{Identity, TlsError};
use http::header::USER_AGENT;
use http::uri::{Authority, Scheme};
use http::{HeaderValue, Request, Response, StatusCode, Uri};
use hyper_util::client::legacy::connect::capture_connection;
use kube::client::Body;

use crate::errors::Unsent;
pub use address::{AddressError, DEFAULT_PORT, ServerAddress};
use pools::{Pool, PooledBody, Pools};
pub use servers::Servers;
use via::Via;

/// The name that every server's certificate carries, whatever its address.
pub const SERVER_NAME: &str = "kubernetes.default.svc";

/// The user agent, which is also the default field manager (`metadata.managedFields`).
const AGENT: HeaderValue = HeaderValue::from_static(concat!("euston/", env!("CARGO_PKG_VERSION")));

/// The timeout for the response head. It exceeds the server's own limit of 60 s, whose error is
/// more informative.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(65);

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
    let pools = Arc::new(Pools::new(servers.clone()));
    let list = servers.clone();
    let service = tower::service_fn(move |request: Request<Body>| {
        let (pool, servers) = (pools.select(request.uri()), list.clone());
        async move { send(pool, &servers, request).await }
    });
    Ok((kube::Client::new(service, "default"), servers))
}

type SendError = Box<dyn std::error::Error + Send + Sync>;

async fn send(
    pool: Pool,
    servers: &Servers,
    mut request: Request<Body>,
) -> Result<Response<PooledBody>, SendError> {
    let mut uri = std::mem::take(request.uri_mut()).into_parts();
    uri.scheme = Some(Scheme::HTTPS);
    uri.authority = Some(Authority::from_static(SERVER_NAME));
    *request.uri_mut() = Uri::from_parts(uri)?;
    let headers = request.headers_mut();
    headers.entry(USER_AGENT).or_insert(AGENT);
    let is_write = !request.method().is_safe();
    let connection = capture_connection(&mut request);
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, pool.request(request))
        .await
        .map_err(|_| format!("no response within {RESPONSE_TIMEOUT:?}"))?
        .map_err(|e| classify(&e))?;
    let via = response.extensions().get::<Via>();
    if let Some(via) = via.filter(|_| is_write && response.status().is_success()) {
        via.record_write();
    }
    // The server is up but has no quorum. Send the next request to another one.
    if response.status() == StatusCode::SERVICE_UNAVAILABLE
        && let Some(via) = via
        && (servers.give_up(&via.server) || via.record_unavailable())
    {
        if let Some(connected) = connection.connection_metadata().as_ref() {
            connected.poison();
        }
        tracing::debug!(server = %via.server, "a server is unavailable; switching to another");
        via.cut_later();
    }
    Ok(response.map(|body| PooledBody { body, _pool: pool }))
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
