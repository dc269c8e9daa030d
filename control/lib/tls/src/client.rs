//! The calling end: one pool of TLS connections, HTTP/2 where the server offers it.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper_rustls::{
    DefaultServerNameResolver, HttpsConnector, HttpsConnectorBuilder, ResolveServerName,
};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tower::{BoxError, Service};

use crate::config::{client_config, public_config, trusting_config};
use crate::error::chain;
use crate::{Identity, TlsError};

/// A request body: any stream of bytes.
pub type ClientBody = UnsyncBoxBody<Bytes, Box<dyn std::error::Error + Send + Sync>>;

/// The flow control windows of one stream and of a connection. h2 closes a connection on which too
/// many small frames are buffered, and allows as many as fit half its window. Watches and streamed
/// responses come in small frames; with the default 64 KiB, a hundred of them fail all requests
/// whenever a client is busy.
pub const H2_STREAM_WINDOW: u32 = 1 << 20;
/// See [`H2_STREAM_WINDOW`].
pub const H2_CONNECTION_WINDOW: u32 = 32 << 20;

/// The header of one response. Tunnels carry those of applications, for which the default of 16 KiB is too small.
const H2_HEADER_BYTES_MAX: u32 = 400 << 10;

/// TCP connect and TLS handshake together. A peer inside one cluster answers in milliseconds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Under the server's idle limit, so that the client closes first and no request meets a closing
/// connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A bound per peer for HTTP/1; HTTP/2 needs one connection.
const IDLE_PER_HOST: usize = 32;
const PING_INTERVAL: Duration = Duration::from_secs(20);
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// A pooled HTTPS client that trusts one CA and shows one certificate. Cheap to clone; clones
/// share the pool.
#[derive(Clone)]
pub struct HttpsClient {
    inner: Client<BoundedConnect, ClientBody>,
    /// Upgrades take a connection of HTTP/1.1 for themselves, so this one keeps no pool.
    upgrading: Client<BoundedConnect, ClientBody>,
}

impl std::fmt::Debug for HttpsClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpsClient").finish_non_exhaustive()
    }
}

/// A connector that applies [`CONNECT_TIMEOUT`] to the TLS handshake too, so that a peer that
/// accepts and then stalls cannot block a request forever.
#[derive(Clone)]
struct BoundedConnect(HttpsConnector<HttpConnector>);

impl Service<Uri> for BoundedConnect {
    type Response = <HttpsConnector<HttpConnector> as Service<Uri>>::Response;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting = self.0.call(uri);
        Box::pin(async move {
            tokio::time::timeout(CONNECT_TIMEOUT, connecting)
                .await
                .map_err(|_| format!("no connection within {CONNECT_TIMEOUT:?}"))?
        })
    }
}

/// The name that a server's certificate must have: this one, or else the host that was dialled.
#[derive(Clone)]
struct Expected(Option<ServerName<'static>>);

impl ResolveServerName for Expected {
    fn resolve(&self, uri: &Uri) -> Result<ServerName<'static>, BoxError> {
        match &self.0 {
            Some(name) => Ok(name.clone()),
            None => DefaultServerNameResolver::default().resolve(uri),
        }
    }
}

/// A request that got no response.
#[derive(Debug, thiserror::Error)]
#[error("cannot {method} {uri}: {}", chain(source))]
pub struct SendError {
    method: http::Method,
    uri: String,
    source: hyper_util::client::legacy::Error,
}

impl SendError {
    /// Whether no connection could be made, so that the server certainly saw nothing.
    pub fn is_connect(&self) -> bool {
        self.source.is_connect()
    }
}

impl HttpsClient {
    /// A client that trusts servers signed by `ca_pem` and shows `identity` where one is asked.
    ///
    /// # Errors
    /// When a PEM text is not usable.
    pub fn new(ca_pem: &str, identity: Option<&Identity>) -> Result<Self, TlsError> {
        Ok(Self::with(client_config(ca_pem, identity)?, Expected(None)))
    }

    /// A client of one server, whose certificate is signed by `ca_pem` and for `name`, wherever it is reached. It shows
    /// `identity` where one is asked.
    ///
    /// # Errors
    /// When a PEM text or the name is not usable.
    pub fn of_server(
        ca_pem: &str,
        name: &str,
        identity: Option<&Identity>,
    ) -> Result<Self, TlsError> {
        let expected = ServerName::try_from(name.to_owned())
            .map_err(|error| TlsError::unusable(format!("the server name {name:?}"), error))?;
        let config = client_config(ca_pem, identity)?;
        Ok(Self::with(config, Expected(Some(expected))))
    }

    /// A client that does not verify the server's certificate, for administrators who opt in. A man
    /// in the middle can read and change everything.
    ///
    /// # Errors
    /// When a PEM text is not usable.
    pub fn trusting(identity: Option<&Identity>) -> Result<Self, TlsError> {
        Ok(Self::with(trusting_config(identity)?, Expected(None)))
    }

    /// A client that trusts the system's CAs. Reading them takes a while.
    ///
    /// # Errors
    /// When rustls refuses the configuration.
    pub fn public() -> Result<Self, TlsError> {
        Ok(Self::with(
            public_config(rustls::RootCertStore::empty())?,
            Expected(None),
        ))
    }

    fn with(config: ClientConfig, expected: Expected) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        tcp.set_keepalive(Some(PING_INTERVAL));
        let first_version = HttpsConnectorBuilder::new()
            .with_tls_config(config.clone())
            .https_only()
            .with_server_name_resolver(expected.clone())
            .enable_http1()
            .wrap_connector(tcp.clone());
        let upgrading = Client::builder(TokioExecutor::new())
            .timer(TokioTimer::new())
            .pool_max_idle_per_host(0)
            .build(BoundedConnect(first_version));
        let tls = HttpsConnectorBuilder::new()
            .with_tls_config(config)
            .https_only()
            .with_server_name_resolver(expected)
            .enable_all_versions()
            .wrap_connector(tcp);
        let inner = Client::builder(TokioExecutor::new())
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_PER_HOST)
            .http2_keep_alive_interval(PING_INTERVAL)
            .http2_keep_alive_timeout(PING_TIMEOUT)
            .http2_max_header_list_size(H2_HEADER_BYTES_MAX)
            .http2_initial_stream_window_size(H2_STREAM_WINDOW)
            .http2_initial_connection_window_size(H2_CONNECTION_WINDOW)
            .build(BoundedConnect(tls));
        Self { inner, upgrading }
    }

    /// Sends a request whose URI is absolute (`https://...`). Connecting times out after 10 s; the
    /// caller must limit the time for the response.
    ///
    /// # Errors
    /// When connecting fails, or the connection breaks before the response head.
    pub async fn send(
        &self,
        request: Request<ClientBody>,
    ) -> Result<Response<Incoming>, SendError> {
        send(&self.inner, request).await
    }

    /// Sends an upgrade request on a dedicated connection. After a 101 response,
    /// `hyper::upgrade::on` returns the connection. Timeouts as for [`HttpsClient::send`].
    ///
    /// # Errors
    /// When connecting fails, or the connection breaks before the response head.
    pub async fn upgrade(
        &self,
        request: Request<ClientBody>,
    ) -> Result<Response<Incoming>, SendError> {
        send(&self.upgrading, request).await
    }
}

/// Not `async`, so that hyper's client is compiled in this crate instead of in each one that polls [`send`].
#[inline(never)]
fn start(
    client: &Client<BoundedConnect, ClientBody>,
    request: Request<ClientBody>,
) -> ResponseFuture {
    client.request(request)
}

async fn send(
    client: &Client<BoundedConnect, ClientBody>,
    request: Request<ClientBody>,
) -> Result<Response<Incoming>, SendError> {
    let (method, uri) = (request.method().clone(), request.uri().to_string());
    start(client, request).await.map_err(|source| SendError {
        method,
        uri,
        source,
    })
}
