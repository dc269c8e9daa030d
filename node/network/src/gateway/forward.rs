//! Forwards requests from clients to pods: validation, headers and protocol upgrades.

use super::ingress::{Backend, Route};
use super::routes::Routes;
use crate::body::{Body, empty, full, plain, shed};
use crate::extensions::Admitted;
use crate::identify;
use crate::message::{self, ClientTls};
use crate::podnet::PodNet;
use crate::server::{Slot, boxed, closing, failure, is_last, with_read_timeout};
use crate::table::{Service, Use};
use euston_shares::Tenant;
use http::uri::{Authority, PathAndQuery};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use http::{Version, header, request};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Headers that identify the client to a pod. Values that the client sent are not trusted.
static FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
static HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
static PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
static PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
static REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
/// Headers that are added to a request.
const ADDED: usize = 6;

/// A client's address, and its forms for headers.
pub(super) struct Client {
    ip: IpAddr,
    text: HeaderValue,
    /// The node identifier of RFC 7239.
    node: Box<str>,
}

impl Client {
    /// Never returns `None`, because addresses are visible ASCII.
    pub(super) fn new(ip: IpAddr) -> Option<Self> {
        let text = ip.to_string();
        let node = match ip {
            IpAddr::V4(_) => text.clone(),
            IpAddr::V6(_) => format!("\"[{text}]\""),
        };
        Some(Self {
            ip,
            text: HeaderValue::try_from(text).ok()?,
            node: node.into(),
        })
    }
}

/// What all requests of a connection have in common.
pub(super) struct Connection {
    pub(super) net: Arc<PodNet>,
    pub(super) routes: Arc<Routes>,
    pub(super) client: Client,
    /// Where it was accepted.
    pub(super) local: SocketAddr,
    pub(super) tls: bool,
    /// The HTTPS port, for redirects.
    pub(super) tls_port: Option<u16>,
    /// Cancelled when the gateway closes.
    pub(super) close: CancellationToken,
    /// Counts the connection against the limits while it is in use, including after an upgrade.
    pub(super) slot: Arc<Slot>,
}

impl Connection {
    /// Handles one request.
    pub(super) async fn handle(&self, request: Request<Incoming>) -> Response<Body> {
        if let Some(response) = identify::respond(&request, || self.root_service(&request)) {
            return closing(response);
        }
        // `Content-Length` together with chunked encoding can smuggle a request past a proxy in
        // front (RFC 9112, 6.1). Hyper uses the chunks and hides the length, so the connection is
        // closed after every chunked request.
        let chunked = request.headers().contains_key(header::TRANSFER_ENCODING);
        let version = request.version();
        let response = self.pass_on(request).await;
        let is_last = chunked || is_last(self.net.listeners(), version, &response);
        if is_last { closing(response) } else { response }
    }

    /// The Service of the path `/` of the request's host.
    fn root_service(&self, request: &Request<Incoming>) -> Option<Arc<Service>> {
        let authority = Authority::try_from(request.headers().get(header::HOST)?.as_bytes());
        let route = self.routes.find(authority.ok()?.host(), "/")?;
        let Backend::Service(name, _) = &route.backend else {
            return None;
        };
        self.net.table().by_name(&route.namespace, name)
    }

    async fn pass_on(&self, mut request: Request<Incoming>) -> Response<Body> {
        let upgrade = wanted_upgrade(&request);
        let later = upgrade.is_some().then(|| hyper::upgrade::on(&mut request));
        let (mut head, body) = request.into_parts();
        let named =
            message::authority(&head).and_then(|one| one.ok_or("the request names no host"));
        let authority = match named {
            Ok(authority) => authority,
            Err(why) => return closing(plain(StatusCode::BAD_REQUEST, why)),
        };
        if let Some(response) = message::own_response(&head) {
            return response;
        }
        if self.routes.is_loading() {
            let why = "the gateway is starting and has not loaded its routes yet";
            let mut response = plain(StatusCode::SERVICE_UNAVAILABLE, why);
            let retry = HeaderValue::from_static("1");
            response.headers_mut().insert(header::RETRY_AFTER, retry);
            return response;
        }
        let path = head.uri.path();
        let found = self.routes.find(authority.host(), path);
        if let Some(route) = &found
            && route.force_tls
            && !self.tls
            && let Some(response) = self.to_tls(&authority, &head.uri)
        {
            return response;
        }
        if let Some(path) = self.routes.resolved_path(authority.host(), head.uri.path()) {
            match with_path(&head.uri, path) {
                Some(uri) => head.uri = uri,
                None => return plain(StatusCode::BAD_REQUEST, "the path is invalid"),
            }
        }
        if let Err(why) = self.prepare(&mut head, &authority) {
            return closing(plain(StatusCode::BAD_REQUEST, why));
        }
        if let Some(protocol) = &upgrade {
            let headers = &mut head.headers;
            headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
            headers.insert(header::UPGRADE, protocol.clone());
        }
        let body = with_read_timeout(boxed(body));
        let request = Request::from_parts(head, body);
        let response = match self.send(found, request).await {
            Ok(response) => response,
            Err(response) => return response,
        };
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return self.switch(response, later);
        }
        message::normalize_response(response)
    }

    #[allow(clippy::result_large_err)] // the error is the response
    async fn send(
        &self,
        route: Option<Route>,
        request: Request<Body>,
    ) -> Result<Response<Body>, Response<Body>> {
        let sent = match route {
            Some(Route {
                backend: Backend::Service(service, port),
                namespace,
                ..
            }) => {
                self.count_for(Tenant::application(namespace.clone(), service.clone()))?;
                let to = (&*namespace, &*service, &port);
                self.net.send_ingress(to, self.client.ip, request).await
            }
            Some(Route {
                backend: Backend::AcmeChallenge(key_authorization),
                ..
            }) => {
                let mut response = plain(StatusCode::OK, "");
                *response.body_mut() = full(key_authorization.to_string());
                Ok(response)
            }
            Some(Route {
                backend: Backend::Restricted(key),
                ..
            }) => {
                let why = format!("the gateway cannot enforce the Ingress's annotation {key}");
                return Err(plain(StatusCode::FORBIDDEN, &why));
            }
            Some(Route { ingress, .. }) => {
                let why = format!("the backend of the Ingress {ingress} is not a Service");
                return Err(plain(StatusCode::SERVICE_UNAVAILABLE, &why));
            }
            // A LoadBalancer Service may have the gateway's port, either the actual or the standard
            // one.
            None => {
                let host = request.uri().host().unwrap_or_default();
                let usual = if self.tls { 443 } else { 80 };
                let table = self.net.table();
                let at = |port| SocketAddr::new(self.local.ip().to_canonical(), port);
                let mut ports = [self.local.port(), usual].into_iter().map(at);
                let Some((at, service)) = ports
                    .find_map(|at| Some((at, table.at(at, Use::Connections)?.0)))
                    .filter(|(_, service)| self.routes.allows(host, &service.def.namespace))
                else {
                    let why = "no Ingress has this host and path";
                    return Err(plain(StatusCode::NOT_FOUND, why));
                };
                self.count_for(service.tenant())?;
                self.net.send_node_port(at, self.client.ip, request).await
            }
        };
        sent.map_err(|error| failure(&error))
    }

    /// Counts the connection for the Service of its request.
    #[allow(clippy::result_large_err)] // the error is the response
    fn count_for(&self, service: Tenant) -> Result<(), Response<Body>> {
        match self.slot.assign(service, self.client.ip) {
            true => Ok(()),
            false => Err(closing(shed(
                "the Service has too many connections on this node",
            ))),
        }
    }

    /// Redirects to the same URL over HTTPS; `None` if HTTPS is off.
    fn to_tls(&self, authority: &Authority, uri: &Uri) -> Option<Response<Body>> {
        let port = match self.tls_port? {
            443 => String::new(),
            port => format!(":{port}"),
        };
        let path = uri.path_and_query().map_or("/", PathAndQuery::as_str);
        let to = format!("https://{}{port}{path}", authority.host());
        let mut response = Response::new(empty());
        *response.status_mut() = StatusCode::PERMANENT_REDIRECT;
        let to = HeaderValue::try_from(to).ok()?;
        response.headers_mut().insert(header::LOCATION, to);
        Some(response)
    }

    /// Prepares a request for a pod: an absolute URI, no hop-by-hop headers, and the client's
    /// identity.
    fn prepare(
        &self,
        head: &mut request::Parts,
        authority: &Authority,
    ) -> Result<(), &'static str> {
        // First, so that a client cannot remove the fields below by naming them in `Connection`.
        message::normalize_request(head, authority.clone())?;
        if self.tls {
            head.extensions.insert(ClientTls);
        }
        let headers = &mut head.headers;
        let value = |text: String| HeaderValue::try_from(text).map_err(|_| "the host is invalid");
        let Client { text, node, .. } = &self.client;
        let proto = if self.tls { "https" } else { "http" };
        let host = match headers.get(header::HOST).cloned() {
            Some(host) => host,
            None => value(authority.as_str().to_owned())?,
        };
        // RFC 7239
        let forwarded = format!("for={node};host=\"{authority}\";proto={proto}");
        headers.reserve(ADDED);
        headers.insert(header::FORWARDED, value(forwarded)?);
        headers.insert(&FOR, text.clone());
        headers.insert(&REAL_IP, text.clone());
        headers.insert(&HOST, host);
        headers.insert(&PROTO, HeaderValue::from_static(proto));
        headers.insert(&PORT, HeaderValue::from(self.local.port()));
        Ok(())
    }

    /// Relays an upgraded connection until either side closes, the gateway stops, or policies no
    /// longer allow it.
    fn switch(
        &self,
        mut response: Response<Body>,
        client: Option<hyper::upgrade::OnUpgrade>,
    ) -> Response<Body> {
        let flow = response.extensions_mut().remove::<Admitted>();
        let server = hyper::upgrade::on(&mut response);
        let Some(client) = client else {
            return plain(
                StatusCode::BAD_GATEWAY,
                "the pod switched protocols without an upgrade request",
            );
        };
        let (close, busy, net) = (self.close.clone(), self.slot.busy(), self.net.clone());
        tokio::spawn(async move {
            let joined = async {
                let (client, server) = tokio::try_join!(client, server)?;
                let (mut client, mut server) = (TokioIo::new(client), TokioIo::new(server));
                // An error only means that one side disconnected.
                let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
                Ok::<_, hyper::Error>(())
            };
            let revoked = async {
                match flow {
                    Some(Admitted(flow)) => net.policies().revoked(&flow).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                _ = joined => {}
                _ = revoked => {}
                () = close.cancelled() => {}
            }
            drop(busy);
        });
        response.map(|_| empty())
    }
}

fn with_path(uri: &Uri, mut path: Vec<u8>) -> Option<Uri> {
    if let Some(query) = uri.query() {
        path.push(b'?');
        path.extend(query.bytes());
    }
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(path.try_into().ok()?);
    Uri::from_parts(parts).ok()
}

/// The protocol that a request asks to change to.
fn wanted_upgrade(request: &Request<Incoming>) -> Option<HeaderValue> {
    let asks = message::elements(request.headers(), &header::CONNECTION)
        .any(|name| name.eq_ignore_ascii_case("upgrade"));
    let possible = request.version() == Version::HTTP_11 && request.method() == Method::GET;
    let protocol = request.headers().get(header::UPGRADE);
    // HTTP/2 without TLS is not offered this way.
    let protocol = protocol.filter(|value| !value.as_bytes().eq_ignore_ascii_case(b"h2c"));
    protocol.filter(|_| asks && possible).cloned()
}
