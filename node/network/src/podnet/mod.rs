//! The public interface of a node's pod network. It connects the parts, and delegates to them.

mod events;
mod http_ports;
#[cfg(test)]
mod link_sim;

use crate::body::Body;
use crate::broker::{BrokerIngress, Brokers, EventSender};
use crate::caller::{Caller, SendOptions};
use crate::cidr::Cidr;
use crate::delivery::{Delivery, Listener};
use crate::egress::Egress;
use crate::error::SendError;
use crate::handler::{Handlers, HttpHandler, PortInUse, Undelivered};
use crate::host::Host;
use crate::listeners::Listeners;
use crate::migration::Migration;
use crate::netpolicy::{NetPolicies, Peer};
use crate::outside::{EgressClient, PodRoots, PodTls};
use crate::policy::GatewayPorts;
use crate::relay::Relay;
use crate::remote::{RemoteTransport, Wire};
use crate::routing::{Forwarder, Router};
use crate::socket_table::{Drain, Resource, SocketPermit, Stream, TcpPort};
use crate::sockets::{LookupError, SocketRouter, UdpPort};
use crate::table::{Load, PortRef, Service, ServiceTable};
use crate::topology::{PodNetConfig, Topology};
use crate::traffic::{Observer, Snapshot, Traffic};
use crate::tunnel;
use crate::upgrades::UpgradePorts;
use futures::future::BoxFuture;
use http::{Request, Response};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

/// The pod network of one node.
pub struct PodNet {
    topology: Arc<Topology>,
    observer: Arc<Observer>,
    delivery: Arc<Delivery>,
    egress: Arc<Egress>,
    sockets: Arc<SocketRouter>,
    brokers: Arc<Brokers>,
    router: Router,
    listeners: Listeners,
    /// For the bodies of requests from other nodes.
    tunnel_buffers: Arc<tunnel::Buffers>,
}

euston_auto_traits::send_and_sync!(PodNet: topology, observer, delivery, egress, sockets, brokers, router, listeners, tunnel_buffers);

/// What a request to a port of a pod of this node would reach, after the wait for a pod that changes processes. An HTTP component
/// that is starting counts, because it queues requests.
pub async fn listener_of(net: &PodNet, at: SocketAddr) -> Listener {
    net.delivery.wait_for_pod(at).await;
    match net.delivery.handlers.get(at) {
        Some(_) => Listener::Http,
        None => net.delivery.listener(at),
    }
}

/// Adds the socket that listens on a loopback port of a pod of this node to `ports`. Only its own pod can then connect to it.
///
/// # Errors
/// `ConnectionRefused` if there is no such socket.
pub fn add_upgrade_port(
    net: &PodNet,
    ports: &UpgradePorts,
    pod: IpAddr,
    port: u16,
) -> io::Result<()> {
    ports.add(&net.delivery.sockets, pod, port)
}

impl PodNet {
    /// A network without pods. Connections are relayed on the calling runtime.
    pub fn new(
        config: PodNetConfig,
        table: Arc<ServiceTable>,
        outside: EgressClient,
        remote: Arc<dyn RemoteTransport>,
    ) -> Self {
        let observer = Arc::new(Observer::new(&config.node_name));
        let topology = Arc::new(Topology::new(config));
        let policies = Arc::<NetPolicies>::default();
        let delivery = Arc::new(Delivery {
            handlers: Handlers::default(),
            sockets: Arc::default(),
            table: table.clone(),
            policies: policies.clone(),
            observer: observer.clone(),
            relay: Relay::current(),
            migration: Migration::default(),
        });
        let gateway_ports = outside.gates().clone();
        let brokers = Arc::new(Brokers {
            topology: topology.clone(),
            delivery: delivery.clone(),
            ingress: OnceLock::new(),
        });
        let sockets = SocketRouter::new(
            topology.clone(),
            &delivery,
            remote.clone(),
            gateway_ports,
            brokers.clone(),
            outside.host.clone(),
        );
        let sockets = Arc::new(sockets);
        let egress = Arc::new(Egress {
            client: outside,
            policies,
            observer: observer.clone(),
        });
        let forwarder = Forwarder {
            topology: topology.clone(),
            delivery: delivery.clone(),
            remote,
            egress: egress.clone(),
            floods: Default::default(),
        };
        let router = Router::new(
            table,
            observer.clone(),
            forwarder,
            sockets.clone(),
            brokers.clone(),
        );
        Self {
            topology,
            observer,
            delivery,
            egress,
            sockets,
            brokers,
            router,
            listeners: Listeners::default(),
            tunnel_buffers: Arc::default(),
        }
    }

    pub(crate) fn topology(&self) -> &Arc<Topology> {
        &self.topology
    }

    pub(crate) fn sockets(&self) -> &Arc<SocketRouter> {
        &self.sockets
    }

    pub(crate) fn relay(&self) -> &Relay {
        &self.delivery.relay
    }

    pub(crate) fn host(&self) -> &Arc<Host> {
        &self.egress.client.host
    }

    pub(crate) fn gateway_ports(&self) -> &GatewayPorts {
        self.egress.client.gates()
    }

    /// The sockets on the node's own addresses.
    pub fn listeners(&self) -> &Listeners {
        &self.listeners
    }

    /// The pods that are changing processes.
    pub fn migration(&self) -> &Migration {
        &self.delivery.migration
    }

    /// The NetworkPolicies.
    pub fn policies(&self) -> &Arc<NetPolicies> {
        &self.delivery.policies
    }

    /// The Services that it routes to.
    pub fn table(&self) -> &Arc<ServiceTable> {
        &self.delivery.table
    }

    /// TLS that trusts `roots` in addition to the node's CAs. Does no I/O.
    pub fn pod_tls(&self, roots: PodRoots) -> PodTls {
        self.egress.client.pod_tls(roots)
    }

    /// The request counters.
    pub fn traffic(&self) -> &Traffic {
        &self.observer.traffic
    }

    /// The counters since each series began.
    pub fn traffic_totals(&self) -> Snapshot {
        self.observer.snapshot(
            false,
            &self.delivery.handlers,
            self.policies(),
            self.table(),
        )
    }

    /// The counts of the last one to two intervals between [marks](Traffic::mark).
    pub fn recent_traffic(&self) -> Snapshot {
        self.observer
            .snapshot(true, &self.delivery.handlers, self.policies(), self.table())
    }

    /// [`ServiceTable::loads`], including the handlers of this node's pods and standbys whose clients have left.
    pub fn loads(&self) -> Vec<(Arc<Service>, Load)> {
        let handlers = &self.delivery.handlers;
        let mut unattended = Vec::new();
        for (ip, count) in handlers.count_by_pod(|handler| handler.unattended()) {
            if let Peer::Pod(pod) = self.policies().peer(ip) {
                let mut services = self.table().of_namespace(&pod.namespace).into_iter();
                // Counting it for each Service of the pod would multiply its workload's load.
                let service = services.find(|one| {
                    one.demand().is_some() && one.endpoints().addresses().contains(&ip)
                });
                unattended.extend(service.map(|service| (service, count)));
            }
        }
        for (set, count) in self.table().standbys().unattended() {
            let mut services = self.table().of_namespace(&set.0).into_iter();
            let service = services.find(|one| one.def.answered_by.as_ref() == Some(&set));
            unattended.extend(service.map(|service| (service, count)));
        }
        self.table().set_unattended(&unattended);
        self.table().loads()
    }

    /// Records a node's pod address range.
    pub fn set_node(&self, name: &str, range: Cidr) {
        self.topology.set_node(name, range);
    }

    /// Forgets a node's range.
    pub fn remove_node(&self, name: &str) {
        self.topology.remove_node(name);
    }

    /// Records whether a node is lost. Its warm standbys are not used meanwhile.
    pub fn set_lost(&self, name: &str, is_lost: bool) {
        self.topology.set_lost(name, is_lost);
    }

    /// Registers a handler on a port of a pod of this node.
    ///
    /// # Errors
    /// When the port is taken.
    pub fn listen(
        &self,
        pod: IpAddr,
        port: u16,
        handler: Arc<dyn HttpHandler>,
    ) -> Result<(), PortInUse> {
        if self.delivery.listener(SocketAddr::new(pod, port)) == Listener::Socket {
            return Err(PortInUse { port });
        }
        self.delivery.handlers.insert(pod, port, handler)
    }

    /// Removes a port's handler. Accepted requests continue.
    pub fn unlisten(&self, pod: IpAddr, port: u16) {
        self.delivery.handlers.remove(pod, port);
    }

    /// The addresses on which the TCP sockets of a pod of this node listen.
    pub fn listening_sockets(&self, pod: IpAddr) -> Vec<SocketAddr> {
        let ports = self.delivery.sockets.find(pod);
        ports.map(|ports| ports.listening()).unwrap_or_default()
    }

    /// Whether anything listens on this port of a pod of this node.
    pub fn is_listening(&self, at: SocketAddr) -> bool {
        self.delivery.listener(at) != Listener::None
    }

    /// Sends a request from a pod of this node to the authority of its URI: the pod itself, another
    /// pod, a Service, or an external host.
    ///
    /// # Errors
    /// See [`SendError`]. A response is never an error, whatever its status.
    pub fn send(
        &self,
        caller: &Caller,
        request: Request<Body>,
        options: SendOptions,
    ) -> impl Future<Output = Result<Response<Body>, SendError>> {
        let from = self.policies().peer(caller.ip);
        self.router.send(caller, from, request, options)
    }

    /// Sends a request that delivers an event. It reaches what a pod of the sender's namespace can reach.
    ///
    /// # Errors
    /// See [`SendError`].
    pub async fn send_event(
        &self,
        sender: EventSender<'_>,
        request: Request<Body>,
        options: SendOptions,
    ) -> Result<Response<Body>, SendError> {
        let identity = self.brokers.sender(sender);
        let caller = Caller {
            namespace: identity.namespace.clone(),
            ip: identity.ip,
            hosts: Arc::default(),
        };
        let from = Peer::Pod(Arc::new(identity));
        self.router.send(&caller, from, request, options).await
    }

    /// Sets the handler of requests to Brokers. Only the first call has an effect.
    pub fn serve_brokers(&self, ingress: Box<dyn BrokerIngress>) {
        let _ = self.brokers.ingress.set(ingress);
    }

    /// Sends a request that came to a port of this node.
    ///
    /// # Errors
    /// See [`SendError`].
    pub fn send_node_port(
        self: &Arc<Self>,
        at: SocketAddr,
        client: IpAddr,
        request: Request<Body>,
    ) -> impl Future<Output = Result<Response<Body>, SendError>> {
        self.router.send_node_port(at, client, request)
    }

    /// Sends a request that an Ingress routed to a port of a Service. As with other gateways, it
    /// goes directly to the pods, so the Service's traffic policies do not apply.
    ///
    /// # Errors
    /// See [`SendError`].
    pub fn send_ingress(
        self: &Arc<Self>,
        backend: (&str, &str, &PortRef),
        client: IpAddr,
        request: Request<Body>,
    ) -> impl Future<Output = Result<Response<Body>, SendError>> {
        self.router.send_ingress(backend, client, request)
    }

    /// Sends a route's own request for a client, as to an authentication service.
    pub(crate) fn send_for_route(
        &self,
        from: (&Arc<str>, IpAddr),
        is_confined: bool,
        request: Request<Body>,
    ) -> impl Future<Output = Result<Response<Body>, SendError>> {
        self.router.send_for_route(from, is_confined, request)
    }

    /// Hands a request to a pod of this node, if policies allow its sender (see [`sent_by`](crate::sent_by)) to call it. The
    /// exchange ends when they no longer do.
    ///
    /// # Errors
    /// [`Undelivered::Refused`] when nothing listens there; [`SendError::Denied`] by policies.
    pub fn deliver(
        &self,
        to: SocketAddr,
        request: Request<Body>,
    ) -> impl Future<Output = Result<Response<Body>, Undelivered>> {
        self.delivery.deliver(to, request)
    }

    /// Delivers a request to a pod of this node by a function call, without checking policies. This
    /// is for probes and port forwarding; other callers use [`deliver`](Self::deliver).
    ///
    /// # Errors
    /// [`Undelivered::Refused`] when nothing listens there.
    pub fn deliver_local(
        &self,
        to: SocketAddr,
        request: Request<Body>,
    ) -> impl Future<Output = Result<Response<Body>, Undelivered>> {
        self.delivery.deliver_unchecked(to, request)
    }

    /// Counts one more socket of a pod of this node.
    ///
    /// # Errors
    /// `QuotaExceeded` when it has too many.
    pub fn socket(&self, pod: IpAddr) -> io::Result<SocketPermit> {
        self.delivery.sockets.enter(pod).permit(Resource::Sockets)
    }

    /// Binds a socket of a pod of this node to a port, or to any if that is 0.
    ///
    /// # Errors
    /// `AddrInUse`, also when an HTTP component of the pod is there; `AddrNotAvailable` for an address
    /// that is not the pod's.
    pub fn bind_tcp(&self, pod: IpAddr, at: SocketAddr) -> io::Result<TcpPort> {
        let taken = |port| {
            self.delivery
                .handlers
                .get(SocketAddr::new(pod, port))
                .is_some()
        };
        self.delivery.sockets.enter(pod).bind_tcp(at, taken)
    }

    /// Binds a socket of a pod of this node for datagrams.
    ///
    /// # Errors
    /// As [`PodNet::bind_tcp`].
    pub fn bind_udp(self: &Arc<Self>, caller: &Caller, at: SocketAddr) -> io::Result<UdpPort> {
        self.sockets.bind_udp(caller, at)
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
        match self.connect_http_port(caller, from, to) {
            Some(stream) => Ok(stream),
            None => self.sockets.connect(caller, from, to).await,
        }
    }

    /// Resolves a name to at least one address: first among Services, pods and host aliases as in
    /// Kubernetes, then with the host's resolver.
    ///
    /// # Errors
    /// See [`LookupError`].
    pub async fn lookup(&self, caller: &Caller, name: &str) -> Result<Vec<IpAddr>, LookupError> {
        self.sockets.lookup(caller, name).await
    }

    /// Relays a connection from outside the pod network, such as one of `kubectl port-forward`, to
    /// a port of a pod of this node, until both directions end or one side disconnects.
    pub async fn serve_port(
        self: Arc<Self>,
        to: SocketAddr,
        io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) {
        self.sockets.serve_port(to, io).await;
    }

    /// Waits until a pod of this node has reached [`Drain::Replies`], at most this long. New connections have gone elsewhere
    /// since its Services withdrew it. Returns at once if it has none.
    pub async fn quiet(&self, pod: IpAddr, at_most: Duration) {
        self.delivery
            .sockets
            .wait_idle(pod, Drain::Replies, at_most)
            .await;
    }

    /// Makes the listening sockets of a pod that ends refuse requests, which then go to other pods or are held. Waits at most
    /// this long for the earlier ones.
    pub async fn drain(&self, pod: IpAddr, until: Drain, at_most: Duration) {
        if let Some(ports) = self.delivery.sockets.find(pod) {
            ports.refuse_requests();
        }
        self.delivery.sockets.wait_idle(pod, until, at_most).await;
    }

    /// Serves the requests of another node's [`Tunnel`](tunnel::Tunnel) until its connection ends. After `shutdown`, it
    /// completes the accepted requests and refuses others. Guests run on the runtime that polls the future.
    pub fn serve_tunnel(
        &self,
        wire: Box<dyn Wire>,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        // Boxed, so that the request path is compiled in this crate and with its optimisation level.
        Box::pin(tunnel::serve_link(
            self.delivery.clone(),
            self.tunnel_buffers.clone(),
            wire,
            shutdown,
        ))
    }

    /// Serves the link that another node has opened to this one, until it ends.
    pub async fn serve_link(self: Arc<Self>, wire: Box<dyn Wire>) {
        self.sockets.serve_link(wire).await;
    }

    /// Resets the connections to a node that is known to be lost, without waiting for their
    /// timeout.
    pub fn cut_off(&self, node: &str) {
        self.sockets.close_link(node);
    }
}
