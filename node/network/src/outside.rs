//! Requests that leave the cluster: a pooled HTTP client on the host's own network.

mod account;
mod connector;
mod endpoints;
mod pinned;
mod proxy;
mod trust;

pub use trust::{PodRoots, TlsSetupError};

use crate::body::Body;
use crate::error::SendError;
use crate::error::chain;
use crate::event::EventRole;
use crate::extensions::tenant;
use crate::host::Host;
use crate::message::{RESPONSE_HEAD_BYTES_MAX, nominate_te};
use crate::policy;
use crate::policy::GatewayPorts;
use crate::protocol::BackendProtocol;
use account::{Account, Counting};
use bytes::Bytes;
use endpoints::EndpointClients;
use euston_platform::descriptors::{self, Class};
use futures::future::BoxFuture;
use http::uri::{Authority, Parts, PathAndQuery, Scheme};
use http::{HeaderValue, Request, Response, Uri, Version, header};
use http_body_util::BodyExt;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::Connect;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::client::legacy::{Builder, Client};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use proxy::Proxies;
use rustls::AlertDescription::HandshakeFailure;
use rustls::ClientConfig;
use std::fmt;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tower::Service;
use trust::NodeRoots;

/// Idle connections per destination. The upper bound covers a Trigger's deliveries in flight.
const IDLE_PER_HOST: (usize, usize) = (32, 1024);
/// Between those bounds, they may use this part of the file descriptors, as a divisor. They count towards their tenant's share.
const IDLE_DIVISOR: usize = 16;
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The configuration of the egress client.
#[derive(Debug, Clone, Default)]
pub struct OutsideConfig {
    /// Certificates trusted besides the host's own store, in PEM: the cluster's authority, for the
    /// API server's endpoints.
    pub extra_roots_pem: String,
}

/// A TLS configuration and its connection pools. As an extension of a request it replaces the node's, so
/// that a connection verified by one pod's CA is never reused by another pod.
#[derive(Clone)]
pub struct PodTls {
    config: Arc<ClientConfig>,
    /// Made on first use.
    clients: Arc<OnceCell<Arc<Clients>>>,
}

impl PodTls {
    fn new(node: &Arc<NodeRoots>, pod: Option<PodRoots>) -> Self {
        Self {
            config: Arc::new(trust::client_config(node.clone(), pod)),
            clients: Arc::default(),
        }
    }

    /// The configuration, for protocols other than HTTP.
    pub fn config(&self) -> Arc<ClientConfig> {
        self.config.clone()
    }
}

/// The HTTP client for destinations that are not pods. It has two pools, so that a guest that names
/// an address directly can never reuse a connection opened for a Service's endpoint.
pub struct EgressClient {
    roots: Arc<NodeRoots>,
    /// For pods without CAs of their own.
    shared: PodTls,
    gates: GatewayPorts,
    proxies: Proxies,
    pub(crate) host: Arc<Host>,
}

type Pooled<C> = Client<Counting<HttpsConnector<C>>, Body>;

struct Clients {
    policed: Pooled<Policed>,
    policed_h2c: Pooled<Policed>,
    proxied: Pooled<Proxies>,
    trusted: EndpointClients,
    pinned: Pooled<pinned::Pinned>,
}

impl EgressClient {
    /// A client that uses the proxies of the environment (`HTTPS_PROXY`, `HTTP_PROXY`, `NO_PROXY`), except for the
    /// endpoints of Services. Nothing is opened or read yet.
    pub fn new(config: OutsideConfig) -> Self {
        let roots = Arc::new(NodeRoots::new(config.extra_roots_pem));
        Self {
            shared: PodTls::new(&roots, None),
            roots,
            gates: GatewayPorts::default(),
            host: Arc::default(),
            proxies: Proxies(Arc::new(Matcher::from_env())),
        }
    }

    /// The ports of this node that guests may connect to.
    pub(crate) fn gates(&self) -> &GatewayPorts {
        &self.gates
    }

    pub(crate) fn pod_tls(&self, roots: PodRoots) -> PodTls {
        PodTls::new(&self.roots, Some(roots))
    }

    fn account(&self, request: &Request<Body>) -> Account {
        Account {
            host: self.host.clone(),
            tenant: tenant(request),
        }
    }

    async fn clients(&self, request: &mut Request<Body>) -> Result<Arc<Clients>, SendError> {
        let own = request.extensions_mut().remove::<PodTls>();
        let tls = own.as_ref().unwrap_or(&self.shared);
        tls.clients
            .get_or_try_init(|| async {
                let roots = self.roots.clone();
                tokio::task::spawn_blocking(move || roots.load().map(drop))
                    .await
                    .map_err(|error| TlsSetupError(error.to_string()))??;
                Ok::<_, TlsSetupError>(Arc::new(Clients::new(
                    &tls.config,
                    &self.gates,
                    &self.proxies,
                )))
            })
            .await
            .cloned()
            .map_err(|error| SendError::Failed {
                to: "the outside".into(),
                why: error.to_string(),
            })
    }

    /// Sends a request where its URI says, if [`policy::outside`] allows it.
    pub(crate) async fn send(
        &self,
        mut request: Request<Body>,
        limits: Limits,
    ) -> Result<Response<Body>, SendError> {
        let to = display_host(request.uri());
        // The connector's resolver checks only names, so an address in the URI is checked here.
        if let Some(host) = request.uri().host()
            && let Ok(ip) = host
                .trim_start_matches('[')
                .trim_end_matches(']')
                .parse::<std::net::IpAddr>()
            && let Err(why) = policy::outside(ip)
        {
            return Err(SendError::Denied {
                to,
                why: why.into(),
            });
        }
        let limits = limits.for_request(&request);
        let clients = self.clients(&mut request).await?;
        let account = self.account(&request);
        let response = match self.proxies.prepare(&mut request) {
            true => clients.proxied.request(plain_version(request)),
            false if is_h2c(&request) => {
                // It may differ from `:authority`, which HTTP/2 forbids.
                request.headers_mut().remove(header::HOST);
                clients.policed_h2c.request(plain_version(request))
            }
            false => clients.policed.request(plain_version(request)),
        };
        exchange(account, response, limits, |error| classify(error, to)).await
    }

    /// Sends a request to the endpoint of a Service, wherever that is. `Refused` means that there was no connection.
    pub(crate) async fn send_trusted(
        &self,
        addr: SocketAddr,
        mut request: Request<Body>,
        limits: Limits,
    ) -> Result<Response<Body>, SendError> {
        let to = addr.to_string();
        let limits = limits.for_request(&request);
        let clients = self.clients(&mut request).await?;
        let account = self.account(&request);
        let response = clients.trusted.request(addr, request)?;
        exchange(account, response, limits, |error| {
            match is_unreachable(error) {
                true => SendError::Refused {
                    to,
                    why: chain(error),
                },
                false => classify(error, to),
            }
        })
        .await
    }
}

/// The timeouts of an external request, up to the response head.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) connect: Duration,
    pub(crate) first_byte: Duration,
}

impl Limits {
    /// The timeout of an event's delivery includes connecting.
    fn for_request(mut self, request: &Request<Body>) -> Self {
        if request.extensions().get::<EventRole>().is_some() {
            self.connect = Duration::ZERO;
        }
        self
    }
}

async fn exchange(
    account: Account,
    response: hyper_util::client::legacy::ResponseFuture,
    limits: Limits,
    classify: impl FnOnce(&hyper_util::client::legacy::Error) -> SendError,
) -> Result<Response<Body>, SendError> {
    let after = limits.connect.saturating_add(limits.first_byte);
    match tokio::time::timeout(after, account.scope(response)).await {
        Err(_) => Err(SendError::Timeout {
            what: "the response from an external host",
            after,
        }),
        Ok(Err(error)) => Err(classify(&error)),
        Ok(Ok(response)) => Ok(response.map(|body| body.map_err(Into::into).boxed_unsync())),
    }
}

fn is_unreachable(error: &hyper_util::client::legacy::Error) -> bool {
    let causes = std::iter::successors(std::error::Error::source(error), |cause| cause.source());
    let mut kinds = causes.filter_map(|cause| cause.downcast_ref().map(std::io::Error::kind));
    error.is_connect()
        && kinds.any(|kind| {
            matches!(
                kind,
                ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable
            )
        })
}

fn classify(error: &hyper_util::client::legacy::Error, to: String) -> SendError {
    if let Some(reason) = euston_trust::Rejection::find(error) {
        return SendError::Certificate {
            to,
            why: reason.why(),
        };
    }
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(current) = cause {
        if let Some(denied) = current.downcast_ref::<Forbidden>() {
            return SendError::Denied {
                to,
                why: denied.0.into(),
            };
        }
        if let Some(alert @ rustls::Error::AlertReceived(HandshakeFailure)) = current.downcast_ref()
        {
            let why = format!(
                "{alert}; unless the server requires a client certificate, check that it offers TLS 1.3 or ECDHE with AES-GCM or ChaCha20, and that its key is RSA, P-256, P-384 or Ed25519; P-521 is not supported"
            );
            return SendError::Failed { to, why };
        }
        if let Some(unknown) = current.downcast_ref::<UnknownName>() {
            return SendError::NoSuchName(unknown.0.clone());
        }
        if let Some(io) = current.downcast_ref::<std::io::Error>() {
            if io.kind() == ErrorKind::ConnectionRefused {
                return SendError::Refused {
                    to,
                    why: "nothing is listening on that port".into(),
                };
            }
            // An io::Error hides its payload from `source()`.
            if let Some(inner) = io.get_ref() {
                cause = Some(inner);
                continue;
            }
        }
        cause = current.source();
    }
    SendError::Failed {
        to,
        why: chain(error),
    }
}

fn display_host(uri: &Uri) -> String {
    uri.authority()
        .map_or_else(String::new, ToString::to_string)
}

/// Resets the HTTP version. The client negotiates it with the server, and could reject the version
/// of the incoming connection.
fn plain_version(mut request: Request<Body>) -> Request<Body> {
    *request.version_mut() = Version::HTTP_11;
    // Over HTTP/2, which TLS may negotiate, hyper removes the fields that `Connection` names.
    if request.uri().scheme() != Some(&Scheme::HTTPS) && !is_h2c(&request) {
        nominate_te(request.headers_mut());
    }
    request
}

fn is_h2c(request: &Request<Body>) -> bool {
    request.uri().scheme() != Some(&Scheme::HTTPS)
        && BackendProtocol::of(request) == BackendProtocol::H2c
}

/// Points a request to another authority and keeps the one it was meant for in `Host`.
pub(crate) fn redirect(
    mut request: Request<Body>,
    authority: &str,
) -> Result<Request<Body>, SendError> {
    let bad = |why: String| SendError::BadRequest(why);
    if !request.headers().contains_key(header::HOST)
        && let Some(authority) = request.uri().authority()
    {
        let host = HeaderValue::from_str(authority.as_str()).map_err(|e| bad(e.to_string()))?;
        request.headers_mut().insert(header::HOST, host);
    }
    let mut parts = Parts::default();
    parts.scheme = Some(request.uri().scheme().cloned().unwrap_or(Scheme::HTTP));
    parts.authority = Some(Authority::try_from(authority).map_err(|error| bad(error.to_string()))?);
    parts.path_and_query = Some(
        request
            .uri()
            .path_and_query()
            .cloned()
            .unwrap_or_else(|| PathAndQuery::from_static("/")),
    );
    *request.uri_mut() = Uri::from_parts(parts).map_err(|error| bad(error.to_string()))?;
    Ok(request)
}

fn pooled<C>(connector: C) -> Client<Counting<C>, Body>
where
    Counting<C>: Connect + Clone,
{
    pool(false).build(Counting(connector))
}

fn pool(h2c: bool) -> Builder {
    let mut builder = Client::builder(TokioExecutor::new());
    builder
        .http2_only(h2c)
        .http2_max_header_list_size(RESPONSE_HEAD_BYTES_MAX)
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_max_idle_per_host(
            (descriptors::limit() / IDLE_DIVISOR).clamp(IDLE_PER_HOST.0, IDLE_PER_HOST.1),
        )
        .pool_timer(TokioTimer::new())
        .timer(TokioTimer::new());
    builder
}

impl Clients {
    fn new(tls: &ClientConfig, gates: &GatewayPorts, proxies: &Proxies) -> Self {
        let mut policed = HttpConnector::new_with_resolver(PolicedResolver);
        policed.enforce_http(false);
        policed.set_nodelay(true);
        policed.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let https = || {
            hyper_rustls::HttpsConnectorBuilder::new()
                .with_tls_config(tls.clone())
                .https_or_http()
                .enable_http1()
                .enable_http2()
        };
        let policed = https().wrap_connector(Policed(policed, gates.clone()));
        Self {
            trusted: EndpointClients::new(tls.clone()),
            policed_h2c: pool(true).build(Counting(policed.clone())),
            policed: pooled(policed),
            proxied: pooled(https().wrap_connector(proxies.clone())),
            pinned: pinned::client(tls, gates, proxies),
        }
    }
}

/// Per connection attempt; a guest's own limit covers the whole exchange and may be shorter.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Removes denied addresses after resolving, which catches a name that points to 127.0.0.1.
#[derive(Clone)]
struct PolicedResolver;

impl Service<Name> for PolicedResolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = std::io::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let text = name.as_str().to_owned();
        Box::pin(async move {
            let lookup = account::begin_lookup(&text).await?;
            let found = lookup
                .await
                .map_err(|_| std::io::Error::other(UnknownName(text)))?;
            let mut denied = None;
            let allowed: Vec<SocketAddr> = found
                .into_iter()
                .filter(|addr| match policy::outside(addr.ip()) {
                    Ok(()) => true,
                    Err(why) => {
                        denied = Some(why);
                        false
                    }
                })
                .collect();
            match denied {
                Some(why) if allowed.is_empty() => Err(std::io::Error::other(Forbidden(why))),
                _ => Ok(allowed.into_iter()),
            }
        })
    }
}

/// Rejects connections to this host, except to the gateway.
#[derive(Clone)]
struct Policed(HttpConnector<PolicedResolver>, GatewayPorts);

impl Service<Uri> for Policed {
    type Response = TokioIo<TcpStream>;
    type Error = crate::body::BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting = self.0.call(uri);
        let gates = self.1.clone();
        Box::pin(async move {
            let stream = connecting.await?;
            descriptors::admit(stream.inner(), Class::Application)?;
            if !gates.allow(stream.inner())? {
                return Err(Forbidden(policy::OWN_ADDRESS).into());
            }
            Ok(stream)
        })
    }
}

#[derive(Debug)]
struct Forbidden(&'static str);

impl fmt::Display for Forbidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl std::error::Error for Forbidden {}

#[derive(Debug)]
struct UnknownName(String);

impl fmt::Display for UnknownName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no such host: {}", self.0)
    }
}

impl std::error::Error for UnknownName {}

/// Asserts at compile time that hyper can send this body type.
const _: fn() = || {
    fn sendable<T: http_body::Body<Data = Bytes> + Send + Unpin + 'static>() {}
    sendable::<Body>();
};

#[cfg(test)]
mod tests {
    use super::*;
    use hyper_util::client::legacy::Client;
    use hyper_util::rt::TokioExecutor;
    use tokio::io::AsyncWriteExt;

    #[tokio::test]
    async fn a_refused_handshake_names_the_supported_keys() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}/", listener.local_addr().unwrap());
        let tls = euston_trust::client(rustls::RootCertStore::empty()).unwrap();
        let connector = hyper_rustls::HttpsConnectorBuilder::new()
            .with_tls_config(tls.with_no_client_auth())
            .https_only()
            .enable_http1()
            .build();
        let client: Client<_, Body> = Client::builder(TokioExecutor::new()).build(connector);
        let refuse = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(&[21, 3, 3, 0, 2, 2, 40]).await.unwrap();
            stream
        };
        let (response, _stream) = tokio::join!(client.get(url.parse().unwrap()), refuse);
        let error = classify(&response.unwrap_err(), url).to_string();
        assert!(error.contains("P-521"), "{error}");
    }
}
