//! Forwards requests from clients to pods: validation, headers and protocol upgrades.

use super::client::Client;
use super::entry::{Asked, Entry};
use super::guard::refuse_source;
use super::ingress::port_ref;
use super::pipeline::{Pipeline, Resources};
use super::rewritten::Routed;
use super::routes::{Found, Routes};
use crate::body::{Body, empty, full, plain, shed};
use crate::error::SendError;
use crate::extensions::Admitted;
use crate::identify;
use crate::message::{self, ClientTls};
use crate::podnet::PodNet;
use crate::server::{
    self, Progress, Slot, Upgrade, boxed, closing, failure, is_last, with_read_timeout,
};
use crate::table::{OwnRoute, Service, Use};
use crate::traffic::RouteFault;
use euston_gateway::model::{Port, ServicePort, Socket, Target};
use euston_gateway::policy::HttpsOnly;
use euston_shares::Tenant;
use http::uri::{Authority, PathAndQuery};
use http::{HeaderValue, Request, Response, StatusCode, Uri};
use http::{header, request};
use hyper::body::Incoming;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio_util::sync::CancellationToken;

/// What all requests of a connection have in common.
pub(super) struct Connection {
    pub(super) net: Arc<PodNet>,
    pub(super) routes: Arc<Routes>,
    pub(super) resources: Arc<Resources>,
    /// The other end, or the client that the PROXY protocol names.
    pub(super) peer: Client,
    /// Whether the peer's headers may name a client, if it is trusted.
    pub(super) may_forward: bool,
    /// Where it was accepted.
    pub(super) local: SocketAddr,
    pub(super) socket: Socket,
    /// The node's standard ports for HTTP and HTTPS, for redirects.
    pub(super) ports: [Option<u16>; 2],
    /// Cancelled when the socket closes.
    pub(super) close: CancellationToken,
    /// Counts the connection against the limits while it is in use, including after an upgrade.
    pub(super) slot: Arc<Slot>,
    pub(super) progress: Arc<Progress>,
    /// Where the connection continues after the next response. It stays set if the gateway itself responds.
    pub(super) overflows: AtomicBool,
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
        self.progress
            .on_response(self.overflows.swap(true, Relaxed));
        let is_last = chunked || is_last(self.net.listeners(), version, &response);
        if is_last { closing(response) } else { response }
    }

    /// The Service of the path `/` of the request's host.
    fn root_service(&self, request: &Request<Incoming>) -> Option<Arc<Service>> {
        let authority = Authority::try_from(request.headers().get(header::HOST)?.as_bytes());
        let entry = self.routes.get(authority.ok()?.host(), "/").entry?;
        let Target::Service(to) = &entry.rule.action.backends.first()?.target else {
            return None;
        };
        let service = self.net.table().by_name(&to.namespace, &to.name);
        service.filter(|_| self.socket.is_standard())
    }

    async fn pass_on(&self, mut request: Request<Incoming>) -> Response<Body> {
        let upgrade = Upgrade::of(&mut request);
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
        let is_trusted = |address| self.routes.is_trusted(address);
        let is_proxy = self.may_forward && is_trusted(self.peer.ip);
        let forwarded = is_proxy
            .then(|| self.peer.behind(&head.headers, is_trusted))
            .flatten();
        let client = forwarded.as_ref().unwrap_or(&self.peer);
        let found = match self.route(client, &authority, &mut head) {
            Ok(found) => found,
            Err(why) => return closing(plain(StatusCode::BAD_REQUEST, why)),
        };
        if let Some(upgrade) = &upgrade {
            upgrade.restore(&mut head.headers);
        }
        let sent = head.uri.path_and_query().cloned();
        let (body, activity) = with_read_timeout(boxed(body));
        let is_alone = found.restricted.is_empty() && found.canary.is_none();
        let response = match found.entry.as_deref() {
            Some(entry) if entry.is_plain && is_alone => {
                if let Some(response) = self.to_tls(client, &found, (&authority, &head.uri)) {
                    return response;
                }
                let (target, request) = (
                    &entry.rule.action.backends[0].target,
                    Request::from_parts(head, body),
                );
                self.send(client, entry, target, request).await
            }
            Some(entry) => {
                let (authority, found) = (&authority, &found);
                let pipeline = Pipeline {
                    connection: self,
                    client,
                    authority,
                    found,
                    entry,
                };
                Box::pin(pipeline.run(head, body)).await
            }
            None => Box::pin(self.unmatched(client, &found, Request::from_parts(head, body))).await,
        };
        if let Some(entry) = found.entry.as_ref().or(found.restricted.first()) {
            self.net.traffic().count_routed(&entry.route, &response);
        }
        let routed = Routed {
            routes: &self.routes,
            socket: self.socket,
            tls: client.tls,
            host: authority.host(),
            path: sent.as_ref().map_or("/", PathAndQuery::path),
            found: &found,
        };
        let response = routed.check(response);
        match response.status() {
            StatusCode::SWITCHING_PROTOCOLS => self.switch(response, upgrade),
            _ => activity.follow(response),
        }
    }

    /// Routes a request, and prepares it for a pod: an absolute URI, no hop-by-hop headers, and the client's identity.
    fn route(
        &self,
        client: &Client,
        authority: &Authority,
        head: &mut request::Parts,
    ) -> Result<Found, &'static str> {
        // First, so that a client cannot remove the fields below by naming them in `Connection`, and that rules match only
        // the headers that a pod would get.
        message::normalize_request(head, authority.clone())?;
        client.identify(&mut head.headers, authority)?;
        if client.tls {
            head.extensions.insert(ClientTls);
        }
        let target = (head.uri.path(), head.uri.query());
        let asked = Asked::new(authority.host(), target, &head.method, &head.headers);
        let mut found = self.routes.route(self.socket, client.tls, &asked);
        if asked.is_too_costly() {
            return Err(
                "matching the request needs too many regular expressions, or too long a text",
            );
        }
        if let Some(path) = found.resolved.take() {
            head.uri = with_path(&head.uri, path).ok_or("the path is invalid")?;
        }
        Ok(found)
    }

    /// Sends a request to a backend of its rule.
    pub(super) async fn send(
        &self,
        client: &Client,
        entry: &Entry,
        target: &Target,
        mut request: Request<Body>,
    ) -> Response<Body> {
        let invalid = |why: &str| {
            RouteFault::NoBackend.mark(match entry.is_ingress() {
                true => plain(StatusCode::SERVICE_UNAVAILABLE, why),
                false => plain(StatusCode::INTERNAL_SERVER_ERROR, why),
            })
        };
        let to = match target {
            Target::Service(to) => to,
            Target::Invalid(why) => return invalid(why),
            Target::AcmeChallenge(key_authorization) => {
                return plain(StatusCode::OK, "").map(|_| full(key_authorization.to_string()));
            }
        };
        if let Err(response) = self.count_for(
            Tenant::application(to.namespace.clone(), to.name.clone()),
            client,
        ) {
            return response;
        }
        let origin = &entry.rule.origin;
        if entry.is_ingress() && origin.precedence.name == to.name {
            request.extensions_mut().insert(OwnRoute(origin.clone()));
        }
        let port = port_ref(&to.port);
        match self
            .net
            .send_ingress((&to.namespace, &to.name, &port), client.ip, request)
            .await
        {
            Ok(response) => self.note_backend(response),
            Err(_) if !entry.is_ingress() && !self.exists(to) => {
                invalid("the route's Service or its port does not exist")
            }
            Err(error) if !self.exists(to) => RouteFault::NoBackend.mark(failure(&error)),
            // A client that breaks off its upload causes `Failed` too.
            Err(error @ (SendError::BadRequest(_) | SendError::Failed { .. })) => failure(&error),
            Err(error) if self.is_external(to) => RouteFault::ExternalBackend.mark(failure(&error)),
            Err(error) => failure(&error),
        }
    }

    fn is_external(&self, to: &ServicePort) -> bool {
        let service = self.net.table().by_name(&to.namespace, &to.name);
        service.is_some_and(|service| service.def.external_name.is_some())
    }

    fn exists(&self, to: &ServicePort) -> bool {
        self.net
            .table()
            .by_name(&to.namespace, &to.name)
            .is_some_and(|service| match to.port {
                Port::Number(port) => {
                    service.def.external_name.is_some() || service.port_index(port).is_some()
                }
                Port::Name(ref name) => service.def.ports.iter().any(|one| *one.name == **name),
            })
    }

    /// A LoadBalancer Service may have the gateway's port, either the actual or the standard one.
    async fn unmatched(
        &self,
        client: &Client,
        found: &Found,
        request: Request<Body>,
    ) -> Response<Body> {
        if let Some(entry) = found
            .restricted
            .iter()
            .find(|one| one.origin().policy.restricts())
        {
            let refusal = refuse_source(entry.origin(), client.ip);
            return refusal
                .unwrap_or_else(|| plain(StatusCode::FORBIDDEN, "the path is ambiguous"));
        }
        let (host, table) = (request.uri().host().unwrap_or_default(), self.net.table());
        let at = |port| SocketAddr::new(self.local.ip().to_canonical(), port);
        let ports = [self.local.port(), self.socket.port].into_iter().map(at);
        let Some((at, service)) = (ports.filter(|_| self.socket.is_standard()))
            .find_map(|at| Some((at, table.at(at, Use::Connections)?.0)))
            .filter(|(_, service)| self.routes.allows(host, &service.def.namespace))
        else {
            return plain(
                StatusCode::NOT_FOUND,
                "no Ingress has this host and path, and no route does",
            );
        };
        if let Err(response) = self.count_for(service.tenant(), client) {
            return response;
        }
        let sent = self.net.send_node_port(at, client.ip, request).await;
        sent.map_or_else(
            |error| failure(&error),
            |response| self.note_backend(response),
        )
    }

    /// Records that a Service has responded, and prepares the response for the client.
    fn note_backend(&self, response: Response<Body>) -> Response<Body> {
        let is_crowded = |service| server::is_crowded(self.net.host(), &service);
        let overflows =
            server::is_without_guest(&response) && self.slot.service().is_some_and(is_crowded);
        self.overflows.store(overflows, Relaxed);
        from_backend(response)
    }

    /// Counts the connection for the Service of its request.
    #[allow(clippy::result_large_err)] // the error is the response
    fn count_for(&self, service: Tenant, client: &Client) -> Result<(), Response<Body>> {
        match self.slot.assign(service, client.ip) {
            true => Ok(()),
            false => Err(closing(shed(
                "the Service has too many connections on this node",
            ))),
        }
    }

    /// The port at which the client reaches this gateway with a scheme; `None` if the node has none for it. The ports of a proxy
    /// and of a Gateway's own address are taken to be the usual ones.
    pub(super) fn port_for(&self, client: &Client, tls: bool) -> Option<u16> {
        match client.port.is_some() && self.socket.address.is_none() {
            true => self.ports[usize::from(tls)],
            false => Some(if tls { 443 } else { 80 }),
        }
    }

    /// Redirects to the same URL over HTTPS, if the rule asks for that and HTTPS is on.
    pub(super) fn to_tls(
        &self,
        client: &Client,
        found: &Found,
        (authority, uri): (&Authority, &Uri),
    ) -> Option<Response<Body>> {
        match found.entry.as_ref()?.origin().policy.https_only {
            _ if client.tls => return None,
            HttpsOnly::Always => {}
            HttpsOnly::WithCertificate if found.has_tls => {}
            _ => return None,
        }
        let to = (true, authority.host(), self.port_for(client, true)?);
        let path = uri.path_and_query().map_or("/", PathAndQuery::as_str);
        redirect(StatusCode::PERMANENT_REDIRECT, to, path)
    }

    /// Relays an upgraded connection until either side closes, the gateway stops, or policies no
    /// longer allow it.
    fn switch(&self, mut response: Response<Body>, upgrade: Option<Upgrade>) -> Response<Body> {
        let flow = response.extensions_mut().remove::<Admitted>();
        let Some(joined) = Upgrade::switch(upgrade, &mut response) else {
            return response;
        };
        let (close, busy, net) = (self.close.clone(), self.slot.busy(), self.net.clone());
        tokio::spawn(async move {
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
        response
    }
}

fn from_backend(response: Response<Body>) -> Response<Body> {
    match response.status() {
        StatusCode::SWITCHING_PROTOCOLS => response,
        _ => message::normalize_response(response),
    }
}

/// `None` if the parts do not fit into a header.
pub(super) fn redirect(
    status: StatusCode,
    (tls, host, port): (bool, &str, u16),
    path: &str,
) -> Option<Response<Body>> {
    let to = match (tls, port) {
        (false, 80) => format!("http://{host}{path}"),
        (true, 443) => format!("https://{host}{path}"),
        (false, _) => format!("http://{host}:{port}{path}"),
        (true, _) => format!("https://{host}:{port}{path}"),
    };
    let mut response = Response::new(empty());
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::LOCATION, HeaderValue::try_from(to).ok()?);
    Some(response)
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
