//! Routes TCP connections.

use super::queries;
use super::router::SocketRouter;
use crate::activator::ScaledRequest;
use crate::broker;
use crate::caller::Caller;
use crate::error::SendError;
use crate::netpolicy::Peer;
use crate::socket_table::{Client, Resource, Stream, carry, refused, source};
use crate::table::names::BROKER_ADDRESS;
use crate::table::{Endpoint, InFlight, Location, Scope, Service, Tried, Use};
use crate::{migration, policy};
use euston_platform::descriptors::{self, Class};
use futures::future::BoxFuture;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

/// The connect timeout for external hosts.
const OUTSIDE_WAIT: Duration = Duration::from_secs(10);
/// How long a connection that every endpoint refused waits for new ones, as requests do.
const REFUSED_WAIT: Duration = Duration::from_secs(1);
/// The timeout for finding out what is behind a node port. After it, the connection is served as
/// HTTP, which can report the error.
const NODE_PORT_WAIT: Duration = Duration::from_secs(5);
/// The longest pause between retries if the endpoints do not change.
const REFUSED_PAUSE: Duration = Duration::from_millis(50);

/// The backends that a connection to a Service may reach.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    Any,
    /// HTTP components give `Unsupported`.
    Listeners,
    /// The same, without waiting for a pod.
    RunningListeners,
}

/// Counts a connection for load balancing and scaling until it is dropped.
pub(crate) struct LoadGuard {
    _endpoint: InFlight,
    _service: Option<ScaledRequest>,
}

impl SocketRouter {
    /// Connects from a pod of this node to itself, another pod, a Service's address or an external
    /// host. `from` is the socket's bound address, if any.
    #[inline(never)]
    pub(crate) fn connect<'a>(
        self: &'a Arc<Self>,
        caller: &'a Caller,
        from: Option<SocketAddr>,
        to: SocketAddr,
    ) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let ports = self.sockets.enter(caller.ip);
            let port = from.map_or_else(|| ports.any_port(), |from| from.port());
            let ip = to.ip().to_canonical();
            let client = Client {
                from: SocketAddr::new(source(caller.ip, from.map(|from| from.ip()), ip), port),
                sender: self.policies.peer(caller.ip),
                pod: Some(&ports),
                service: None,
                route: None,
            };
            if ip.is_loopback() || ip == caller.ip {
                return self.local.to_own(&ports, &client, to).await;
            }
            if let Some(service) = self.table.by_cluster_ip(ip) {
                let index = service.port_index(to.port());
                let index = index.ok_or_else(|| refused(to))?;
                let found = self.to_service(&service, index, Scope::Internal, &client, Reach::Any);
                let (stream, load) = found.await?;
                return Ok(stream.with_peer(to).holding(load));
            }
            if self.topology.is_pod(ip) {
                let to = SocketAddr::new(ip, to.port());
                return self.to_pod(&client, to, false).await;
            }
            if self.topology.is_service(ip) {
                return Err(refused(to));
            }
            if SocketAddr::new(ip, to.port()) == queries::ADDRESS {
                return Ok(self.to_name_server(caller, &client)?.with_peer(to));
            }
            if ip == BROKER_ADDRESS {
                if to.port() != broker::PORT {
                    return Err(refused(to));
                }
                let (near, far) = client.pair(to);
                let brokers = self.brokers.clone();
                self.relay
                    .spawn(brokers.serve_connection(client.sender, far));
                return Ok(near);
            }
            if let Some(host) = self.table.on_host(ip, to.port()) {
                return Ok(self.to_outside(&client, host, true).await?.with_peer(to));
            }
            let published = SocketAddr::new(ip, to.port());
            if let Some((service, index)) = self.table.published(published, Use::Connections) {
                if !service.def.admits(caller.ip) {
                    let why = "the Service's loadBalancerSourceRanges do not include this pod";
                    return Err(io::Error::new(ErrorKind::PermissionDenied, why));
                }
                let found = self.to_service(&service, index, Scope::External, &client, Reach::Any);
                let (stream, load) = found.await?;
                return Ok(stream.with_peer(to).holding(load));
            }
            self.to_outside(&client, to, false).await
        })
    }

    /// Connects to a pod of any node, if that is allowed. With `listeners_only`, an HTTP component is
    /// `Unsupported`.
    async fn to_pod(
        &self,
        client: &Client<'_>,
        to: SocketAddr,
        listeners_only: bool,
    ) -> io::Result<Stream> {
        let has_moved = self.local.delivery.migration.has_moved(to.ip());
        match self.topology.node_of(to.ip()) {
            Some(node) if *node == *self.topology.node_name() && !has_moved => {
                self.local.connect(client, to, listeners_only).await
            }
            Some(node) => self.links.connect(&node, client, to, listeners_only).await,
            None => Err(io::Error::new(
                ErrorKind::HostUnreachable,
                format!("no node has pods in the range of {}", to.ip()),
            )),
        }
    }

    async fn to_endpoint(
        &self,
        endpoint: &Endpoint,
        client: &Client<'_>,
        listeners_only: bool,
    ) -> io::Result<Stream> {
        if endpoint.place == Location::Outside && !self.topology.is_pod(endpoint.addr.ip()) {
            return match listeners_only {
                true => Err(ErrorKind::Unsupported.into()),
                // The author of the Service's endpoints chose this address, so it is trusted.
                false => self.to_outside(client, endpoint.addr, true).await,
            };
        }
        let connected = self.to_pod(client, endpoint.addr, listeners_only).await;
        if let Err(error) = &connected
            && error.kind() == ErrorKind::Unsupported
        {
            endpoint.takes_requests.store(true, Ordering::Relaxed);
        }
        connected
    }

    /// Connects an external client to a guest that listens behind a node port. Returns `None` for
    /// HTTP components and HTTP ports, which get requests instead, and if nothing listens. A Service
    /// that is scaled to zero gets a pod if the client `needs_server`.
    ///
    /// # Errors
    /// `PermissionDenied` if policies or the Service reject the client.
    pub(crate) async fn connect_node_port(
        &self,
        at: SocketAddr,
        from: SocketAddr,
        needs_server: impl Future<Output = bool>,
    ) -> Option<io::Result<(Stream, LoadGuard)>> {
        let (service, port) = self.table.at(at, Use::Connections)?;
        if !service.def.admits(from.ip()) {
            return Some(Err(ErrorKind::PermissionDenied.into()));
        }
        if service.is_http_port(port) || service.endpoints().takes_requests(port) {
            return None;
        }
        let client = Client::remote(from, Peer::Address(from.ip())).of_service(service.tenant());
        let connect = |reach| self.to_service(&service, port, Scope::External, &client, reach);
        let patience = match self.local.delivery.migration.is_expecting() {
            true => migration::WAIT_MAX + NODE_PORT_WAIT,
            false => NODE_PORT_WAIT,
        };
        match timeout(patience, connect(Reach::RunningListeners))
            .await
            .ok()?
        {
            Err(error) if error.kind() == ErrorKind::Unsupported => return None,
            Err(error) if error.kind() != ErrorKind::PermissionDenied => {}
            found => return Some(found),
        }
        let last = service.demand()?.last_at(Some(port));
        if last.is_some_and(|last| last.takes_requests.load(Ordering::Relaxed))
            || !needs_server.await
        {
            return None;
        }
        match Box::pin(connect(Reach::Listeners)).await {
            Err(error) if error.kind() == ErrorKind::Unsupported => None,
            found => Some(found),
        }
    }

    /// Tries one endpoint of a Service after another until one accepts the connection.
    pub(crate) async fn to_service(
        &self,
        service: &Service,
        port: usize,
        scope: Scope,
        client: &Client<'_>,
        reach: Reach,
    ) -> io::Result<(Stream, LoadGuard)> {
        let client_ip = Some(client.from.ip());
        let (listeners_only, waits) = (reach != Reach::Any, reach != Reach::RunningListeners);
        let mut scaled = waits
            .then(|| ScaledRequest::begin(service, &self.table))
            .flatten();
        let mut current: Option<Arc<Service>> = None;
        let mut tried = Tried::default();
        let mut last: Option<io::Error> = None;
        let mut deadline: Option<Instant> = None;
        loop {
            let service = current.as_deref().unwrap_or(service);
            let picked = service.pick_for(
                client.route.as_deref(),
                Some(port),
                scope,
                client_ip,
                &tried,
            );
            service
                .check_private(scope, false)
                .map_err(|error| io::Error::new(ErrorKind::PermissionDenied, error))?;
            let Some(endpoint) = picked else {
                if let Some(scaled) = &mut scaled {
                    let refused = !tried.is_empty();
                    // Warm standbys accept only requests, not connections.
                    let next = scaled
                        .wait_for_endpoint(
                            &self.table,
                            service,
                            (Some(port), scope),
                            refused,
                            |_| false,
                        )
                        .await;
                    let refusal = |why: SendError| {
                        io::Error::new(ErrorKind::ConnectionRefused, why.to_string())
                    };
                    current = Some(next.map_err(refusal)?);
                    tried.clear();
                    continue;
                }
                let Some(end) = deadline.filter(|end| Instant::now() < *end) else {
                    return Err(last.unwrap_or_else(|| {
                        io::Error::new(
                            ErrorKind::ConnectionRefused,
                            format!("the Service {} has no ready endpoint", service.id()),
                        )
                    }));
                };
                let left = end.saturating_duration_since(Instant::now());
                service.changed(REFUSED_PAUSE.min(left)).await;
                tried.clear();
                continue;
            };
            let load = InFlight::new(endpoint.clone());
            match self.to_endpoint(&endpoint, client, listeners_only).await {
                Ok(stream) => {
                    let load = LoadGuard {
                        _endpoint: load,
                        _service: scaled.or_else(|| ScaledRequest::begin(service, &self.table)),
                    };
                    return Ok((stream, load));
                }
                Err(error) => match error.kind() {
                    ErrorKind::ConnectionRefused
                    | ErrorKind::HostUnreachable
                    | ErrorKind::TimedOut
                    | ErrorKind::ConnectionReset => {
                        if waits {
                            deadline.get_or_insert_with(|| Instant::now() + REFUSED_WAIT);
                        }
                        tried.push(endpoint.addr);
                        last = Some(error);
                    }
                    _ => return Err(error),
                },
            }
        }
    }

    async fn to_outside(
        &self,
        client: &Client<'_>,
        to: SocketAddr,
        trusted: bool,
    ) -> io::Result<Stream> {
        let denied = |why: &str| io::Error::new(ErrorKind::PermissionDenied, why.to_owned());
        if !trusted {
            policy::outside(to.ip()).map_err(denied)?;
        }
        let flow = match trusted {
            true => self.local.flows.may_enter(&client.sender, to).await?,
            false => self.local.flows.may_leave(&client.sender, to).await?,
        };
        let permit = (
            client.permit(Resource::Outside)?,
            self.host.socket(&client.tenant())?,
        );
        let socket = match timeout(OUTSIDE_WAIT, self.relay.run(TcpStream::connect(to))).await {
            Ok(socket) => socket?,
            Err(_) => {
                let why = format!("{to} did not respond within {OUTSIDE_WAIT:?}");
                return Err(io::Error::new(ErrorKind::TimedOut, why));
            }
        };
        descriptors::admit(&socket, Class::Application)?;
        if !trusted && !self.gateway_ports.allow(&socket)? {
            return Err(denied(policy::OWN_ADDRESS));
        }
        // Guests decide when to flush, so further buffering only adds latency.
        let _ = socket.set_nodelay(true);
        let (near, far) = client.pair(to);
        self.relay.spawn(async move {
            carry(far, socket).await;
            drop(permit);
        });
        self.local.flows.watch(near, flow)
    }
}
