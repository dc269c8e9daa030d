//! Routes TCP connections.

use super::bindings::source;
use super::ports::{AcceptQueue, Kind, refused};
use super::{Place, PodPorts, Stream, TcpPort, carry};
use crate::activator::Stay;
use crate::netpolicy::Peer;
use crate::table::{Endpoint, InFlight, Place as Whereabouts, Scope, Service, Tried, Use};
use crate::{Caller, PodNet, SendError, policy};
use euston_platform::descriptors::{self, Class};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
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

/// What listens on a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Behind {
    /// An HTTP component: it takes requests.
    Requests,
    /// A guest that listens.
    Connections,
    Nobody,
}

/// The initiator of a connection.
pub(super) struct Client<'a> {
    pub(super) from: SocketAddr,
    /// Its identity for policies.
    pub(super) who: Peer,
    /// Its pod, if that is on this node. Buffers of other clients count against the server's
    /// budget.
    pub(super) pod: Option<&'a Arc<PodPorts>>,
}

impl Client<'_> {
    /// A client that is not a pod of this node.
    pub(super) fn elsewhere(from: SocketAddr, who: Peer) -> Self {
        Self {
            from,
            who,
            pod: None,
        }
    }

    /// The node itself.
    pub(super) fn node() -> Self {
        let from = SocketAddr::from(([127, 0, 0, 1], 0));
        Self::elsewhere(from, Peer::Address(from.ip()))
    }

    /// Creates both ends of a connection to a peer that has no budget of its own.
    pub(super) fn pair(&self, to: SocketAddr) -> (Stream, Stream) {
        let budget = self.pod.map(|pod| pod.budget.clone()).unwrap_or_default();
        Stream::pair((self.from, &budget), (to, &budget))
    }

    /// Counts a resource against the limits of the client's pod.
    pub(super) fn place(&self, kind: Kind) -> io::Result<Option<Place>> {
        self.pod.map(|pod| pod.place(kind)).transpose()
    }

    /// Connects to a listening guest, and returns the client's end.
    pub(super) async fn enter(
        &self,
        door: &AcceptQueue,
        to: SocketAddr,
        ports: &PodPorts,
    ) -> io::Result<Stream> {
        let own = self.pod.map_or(&ports.budget, |pod| &pod.budget);
        door.enter((self.from, own), (to, &ports.budget)).await
    }
}

/// Counts a connection for load balancing and scaling until it is dropped.
pub(crate) struct LoadGuard {
    _endpoint: InFlight,
    _service: Option<Stay>,
}

impl PodNet {
    /// Counts one more socket of a pod of this node.
    ///
    /// # Errors
    /// `QuotaExceeded` when it has too many.
    pub fn socket(&self, pod: IpAddr) -> io::Result<Place> {
        self.sockets.enter(pod).place(Kind::Sockets)
    }

    /// Counts a host socket that a pod of this node needs for an external request.
    ///
    /// # Errors
    /// When there are too many.
    pub(crate) fn outside_socket(&self, pod: IpAddr, to: &str) -> Result<Place, SendError> {
        let place = self.sockets.enter(pod).place(Kind::Outside);
        place.map_err(|error| SendError::Failed {
            to: to.to_owned(),
            why: error.to_string(),
        })
    }

    /// Binds a socket of a pod of this node to a port, or to any if that is 0.
    ///
    /// # Errors
    /// `AddrInUse`, also when an HTTP component of the pod is there; `AddrNotAvailable` for an address
    /// that is not the pod's.
    pub fn bind_tcp(&self, pod: IpAddr, at: SocketAddr) -> io::Result<TcpPort> {
        let taken = |port| self.handler(SocketAddr::new(pod, port)).is_some();
        self.sockets.enter(pod).bind_tcp(at, taken)
    }

    /// Connects from a pod of this node to itself, another pod, a Service's address or an external
    /// host. `from` is the socket's bound address, if any.
    ///
    /// # Errors
    /// `ConnectionRefused`, `TimedOut`, `HostUnreachable`, `PermissionDenied`, or the operating
    /// system's error for an external host.
    pub async fn connect(
        self: &Arc<Self>,
        caller: &Caller,
        from: Option<SocketAddr>,
        to: SocketAddr,
    ) -> io::Result<Stream> {
        let ports = self.sockets.enter(caller.ip);
        let port = from.map_or_else(|| ports.any_port(), |from| from.port());
        let ip = to.ip().to_canonical();
        let client = Client {
            from: SocketAddr::new(source(caller.ip, from.map(|from| from.ip()), ip), port),
            who: self.policies().peer(caller.ip),
            pod: Some(&ports),
        };
        if ip.is_loopback() || ip == caller.ip {
            return self.to_own(&ports, &client, to).await;
        }
        if let Some(service) = self.table().by_cluster_ip(ip) {
            let index = service.port_index(to.port());
            let index = index.ok_or_else(|| refused(to))?;
            let found = self.through(&service, index, Scope::Internal, &client, false);
            let (stream, load) = found.await?;
            return Ok(stream.known_as(to, load));
        }
        if self.is_pod(ip) {
            let to = SocketAddr::new(ip, to.port());
            return self.to_pod_stream(&client, to, false).await;
        }
        if self.is_service(ip) {
            return Err(refused(to));
        }
        let published = SocketAddr::new(ip, to.port());
        if let Some((service, index)) = self.table().published(published, Use::Connections) {
            if !service.def.admits(caller.ip) {
                let why = "the Service's loadBalancerSourceRanges do not include this pod";
                return Err(io::Error::new(ErrorKind::PermissionDenied, why));
            }
            let found = self.through(&service, index, Scope::External, &client, false);
            let (stream, load) = found.await?;
            return Ok(stream.known_as(to, load));
        }
        self.to_outside(&client, to, false).await
    }

    /// Connects within a pod, without checking policies.
    async fn to_own(
        self: &Arc<Self>,
        ports: &Arc<PodPorts>,
        client: &Client<'_>,
        to: SocketAddr,
    ) -> io::Result<Stream> {
        if let Some(door) = ports.door(to) {
            return client.enter(&door, to, ports).await;
        }
        let at = SocketAddr::new(ports.pod, to.port());
        self.to_handler(client, at, to)
    }

    /// Connects to a port of a pod of this node without checking policies. For connections that
    /// were already admitted, and for the node's own (probes, forwarded ports), which also reach
    /// the pod's loopback.
    pub(super) async fn to_local(
        self: &Arc<Self>,
        client: &Client<'_>,
        to: SocketAddr,
        loopback: bool,
    ) -> io::Result<Stream> {
        match self.door(to, loopback) {
            Some((door, ports)) => client.enter(&door, to, &ports).await,
            None => self.to_handler(client, to, to),
        }
    }

    /// The listener on a port of a pod of this node. With `loopback`, also one that is bound only
    /// to loopback.
    pub(super) fn door(
        &self,
        at: SocketAddr,
        loopback: bool,
    ) -> Option<(Arc<AcceptQueue>, Arc<PodPorts>)> {
        let ports = self.sockets.find(at.ip())?;
        let addresses = [
            at.ip(),
            Ipv4Addr::LOCALHOST.into(),
            Ipv6Addr::LOCALHOST.into(),
        ];
        let mut addresses = addresses
            .into_iter()
            .filter(|ip| loopback || *ip == at.ip());
        let door = addresses.find_map(|ip| ports.door(SocketAddr::new(ip, at.port())))?;
        Some((door, ports))
    }

    /// Connects to an HTTP component through an HTTP server that the node runs for it. The client
    /// sees `dialed` as its peer.
    fn to_handler(
        self: &Arc<Self>,
        client: &Client<'_>,
        to: SocketAddr,
        dialed: SocketAddr,
    ) -> io::Result<Stream> {
        if self.handler(to).is_none() {
            return Err(refused(to));
        }
        let (near, far) = client.pair(dialed);
        let from = Some(client.who.clone());
        self.sockets
            .spawn(self.clone().serve_handler(from, to, far));
        Ok(near)
    }

    /// Connects to a pod of any node, if that is allowed. With `listeners_only`, an HTTP component is
    /// `Unsupported`.
    async fn to_pod_stream(
        self: &Arc<Self>,
        client: &Client<'_>,
        to: SocketAddr,
        listeners_only: bool,
    ) -> io::Result<Stream> {
        match self.node_of(to.ip()) {
            Some(node) if *node == *self.node_name() => match self.behind(to) {
                Behind::Requests if listeners_only => Err(ErrorKind::Unsupported.into()),
                Behind::Nobody if listeners_only => Err(refused(to)),
                _ => self.admit(client, to).await,
            },
            Some(node) => self.over_link(&node, client, to, listeners_only).await,
            None => Err(io::Error::new(
                ErrorKind::HostUnreachable,
                format!("no node has pods in the range of {}", to.ip()),
            )),
        }
    }

    /// Connects to a pod of this node, if that is allowed.
    pub(super) async fn admit(
        self: &Arc<Self>,
        client: &Client<'_>,
        to: SocketAddr,
    ) -> io::Result<Stream> {
        let flow = self.may_enter(&client.who, to).await?;
        let stream = self.to_local(client, to, false).await?;
        self.keep_asking(stream, flow)
    }

    async fn to_endpoint_stream(
        self: &Arc<Self>,
        endpoint: &Endpoint,
        client: &Client<'_>,
        listeners_only: bool,
    ) -> io::Result<Stream> {
        if endpoint.place == Whereabouts::Outside && !self.is_pod(endpoint.addr.ip()) {
            return match listeners_only {
                true => Err(ErrorKind::Unsupported.into()),
                // The author of the Service's endpoints chose this address, so it is trusted.
                false => self.to_outside(client, endpoint.addr, true).await,
            };
        }
        let connected = self
            .to_pod_stream(client, endpoint.addr, listeners_only)
            .await;
        if let Err(error) = &connected
            && error.kind() == ErrorKind::Unsupported
        {
            endpoint.takes_requests.store(true, Ordering::Relaxed);
        }
        connected
    }

    /// Connects an external client to a guest that listens behind a node port. Returns `None` for
    /// HTTP components, which get requests instead, and if nothing listens.
    ///
    /// # Errors
    /// `PermissionDenied` if policies or the Service reject the client.
    pub(crate) async fn behind_node_port(
        self: &Arc<Self>,
        at: SocketAddr,
        from: SocketAddr,
    ) -> Option<io::Result<(Stream, LoadGuard)>> {
        let (service, port) = self.table().at(at, Use::Connections)?;
        if !service.def.admits(from.ip()) {
            return Some(Err(ErrorKind::PermissionDenied.into()));
        }
        if service.endpoints().takes_requests(port) {
            return None;
        }
        let client = Client::elsewhere(from, Peer::Address(from.ip()));
        let connecting = self.through(&service, port, Scope::External, &client, true);
        match timeout(NODE_PORT_WAIT, connecting).await.ok()? {
            Err(error) if error.kind() != ErrorKind::PermissionDenied => None,
            found => Some(found),
        }
    }

    /// Tries one endpoint of a Service after another until one accepts the connection. With
    /// `listeners_only`, HTTP components give `Unsupported`, and it does not wait for a pod.
    pub(super) async fn through(
        self: &Arc<Self>,
        service: &Service,
        port: usize,
        scope: Scope,
        client: &Client<'_>,
        listeners_only: bool,
    ) -> io::Result<(Stream, LoadGuard)> {
        let asks = Some(client.from.ip());
        let mut stay = match listeners_only {
            true => None,
            // Warm standbys accept only requests, not connections.
            false => Stay::begin(service, self.table()).map(Stay::for_pods),
        };
        let mut woken: Option<Arc<Service>> = None;
        let mut tried = Tried::default();
        let mut last: Option<io::Error> = None;
        let mut deadline: Option<Instant> = None;
        loop {
            let service = woken.as_deref().unwrap_or(service);
            let Some(endpoint) = service.pick(Some(port), scope, asks, &tried) else {
                if let Some(stay) = &mut stay {
                    let (place, refused) = ((Some(port), scope), !tried.is_empty());
                    let next = self.next_endpoint(service, place, refused, stay).await;
                    let nobody = |why: SendError| {
                        io::Error::new(ErrorKind::ConnectionRefused, why.to_string())
                    };
                    woken = Some(next.map_err(nobody)?);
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
            match self
                .to_endpoint_stream(&endpoint, client, listeners_only)
                .await
            {
                Ok(stream) => {
                    let burden = LoadGuard {
                        _endpoint: load,
                        _service: stay,
                    };
                    return Ok((stream, burden));
                }
                Err(error) => match error.kind() {
                    ErrorKind::ConnectionRefused
                    | ErrorKind::HostUnreachable
                    | ErrorKind::TimedOut
                    | ErrorKind::ConnectionReset => {
                        if !listeners_only {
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
            true => self.may_enter(&client.who, to).await?,
            false => self.may_leave(&client.who, to).await?,
        };
        let place = client.place(Kind::Outside)?;
        let socket = match timeout(OUTSIDE_WAIT, self.sockets.at_home(TcpStream::connect(to))).await
        {
            Ok(socket) => socket?,
            Err(_) => {
                let why = format!("{to} did not respond within {OUTSIDE_WAIT:?}");
                return Err(io::Error::new(ErrorKind::TimedOut, why));
            }
        };
        descriptors::admit(&socket, Class::Application)?;
        if !trusted && !self.outside().gates().allow(&socket)? {
            return Err(denied(policy::OWN_ADDRESS));
        }
        // Guests decide when to flush, so further buffering only adds latency.
        let _ = socket.set_nodelay(true);
        let (near, far) = client.pair(to);
        self.sockets.spawn(async move {
            carry(far, socket).await;
            drop(place);
        });
        self.keep_asking(near, flow)
    }

    /// Relays a connection from outside the pod network, such as one of `kubectl port-forward`, to
    /// a port of a pod of this node, until both directions end or one side disconnects.
    pub async fn serve_port(
        self: Arc<Self>,
        to: SocketAddr,
        io: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
    ) {
        if self.behind(to) != Behind::Connections {
            return self.serve_handler(None, to, io).await;
        }
        let client = Client::node();
        // A refused client sees the connection close.
        if let Ok(stream) = self.to_local(&client, to, true).await {
            carry(stream, io).await;
        }
    }

    /// What listens on a port of a pod of this node.
    pub(crate) fn behind(&self, at: SocketAddr) -> Behind {
        match self.handler(at) {
            Some(_) => Behind::Requests,
            None if self.door(at, true).is_some() => Behind::Connections,
            None => Behind::Nobody,
        }
    }
}
