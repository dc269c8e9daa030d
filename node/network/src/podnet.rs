//! The pods of this node, and the routing of requests.
//!
//! The futures of rare paths are boxed. Otherwise every call's future would be as large as the
//! largest of them, and would be copied from function to function.

use crate::activator::Stay;
use crate::enforcement::sent_by;
use crate::gateway::PortRef;
use crate::handler::{HttpHandler, RemoteTransport, Undelivered};
use crate::message::add_forwarded;
use crate::names::{self, Resolved};
use crate::netpolicy::{NetPolicies, Peer};
use crate::nodeport::failure_status;
use crate::outside::{EgressClient, Limits, PodRoots, PodTls, redirect};
use crate::route::{Caller, POD_RESPONSE_MAX, SendOptions};
use crate::sockets::{Behind, Sockets, Wire};
use crate::table::{Endpoint, InFlight, Place, Scope, Service, ServiceTable, Tried, Use};
use crate::traffic::{Traffic, error_type};
use crate::{BackendProtocol, Body, Cidr, SendError};
use ahash::{AHashSet, RandomState};
use arc_swap::ArcSwap;
use http::uri::Scheme;
use http::{Request, Response, header};
use parking_lot::Mutex;
use rand::seq::IndexedRandom;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;
use tokio::time::Instant;

/// How long a request that every endpoint refused waits for new endpoints. Endpoints refuse while
/// they start or drain, and the table catches up in a tenth of this time.
const REFUSED_WAIT: Duration = Duration::from_secs(1);
/// The longest pause between retries if the endpoints do not change.
const REFUSED_PAUSE: Duration = Duration::from_millis(50);
/// How many aliases (ExternalName) are followed from one to the next.
const ALIASES_MAX: usize = 4;

/// The node's name and the cluster's address ranges.
#[derive(Debug, Clone)]
pub struct PodNetConfig {
    /// This node's name.
    pub node_name: String,
    /// The range that nodes' pod ranges are cut from.
    pub cluster_cidr: Cidr,
    /// The range of the virtual addresses of Services.
    pub service_cidr: Cidr,
}

type Ports = ArcSwap<Vec<(u16, Arc<dyn HttpHandler>)>>;
type Pods =
    imbl::GenericHashMap<IpAddr, Arc<Ports>, RandomState, imbl::shared_ptr::DefaultSharedPtr>;

/// The pod network of one node.
pub struct PodNet {
    config: PodNetConfig,
    table: Arc<ServiceTable>,
    pods: ArcSwap<Pods>,
    /// Pod ranges of all nodes, by their first address.
    nodes: ArcSwap<imbl::OrdMap<IpAddr, (Cidr, Arc<str>)>>,
    /// Nodes whose heartbeats do not reach the servers.
    lost: Mutex<AHashSet<Box<str>>>,
    /// Serializes changes to `pods` and `nodes`. Requests never take it.
    writer: Mutex<()>,
    outside: EgressClient,
    remote: Arc<dyn RemoteTransport>,
    pub(crate) sockets: Sockets,
    policies: Arc<NetPolicies>,
    traffic: Traffic,
    /// Counts requests to Services with a traffic split.
    pub(crate) divided: AtomicU32,
}

/// Another container of the pod listens on the port already.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("port {port} is in use by another container of the pod")]
pub struct PortInUse {
    /// The port.
    pub port: u16,
}

impl PodNet {
    /// A network without pods.
    pub fn new(
        config: PodNetConfig,
        table: Arc<ServiceTable>,
        outside: EgressClient,
        remote: Arc<dyn RemoteTransport>,
    ) -> Self {
        Self {
            config,
            table,
            pods: ArcSwap::from_pointee(Pods::default()),
            nodes: ArcSwap::from_pointee(imbl::OrdMap::new()),
            lost: Mutex::default(),
            writer: Mutex::new(()),
            outside,
            remote,
            sockets: Sockets::new(),
            policies: Arc::default(),
            traffic: Traffic::new(Instant::now().into_std()),
            divided: AtomicU32::new(0),
        }
    }

    /// The NetworkPolicies.
    pub fn policies(&self) -> &Arc<NetPolicies> {
        &self.policies
    }

    /// The request counters.
    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// The pods at which requests are waiting, and how many.
    pub(crate) fn queued_by_pod(&self) -> Vec<(IpAddr, usize)> {
        let pods = self.pods.load();
        let queued = pods.iter().map(|(ip, ports)| {
            let ports = ports.load();
            // A container may listen on several ports.
            let distinct = ports.iter().enumerate().filter(|(at, (_, handler))| {
                !(ports[..*at].iter()).any(|(_, other)| Arc::ptr_eq(handler, other))
            });
            (
                *ip,
                distinct.map(|(_, (_, handler))| handler.queued()).sum(),
            )
        });
        queued.filter(|(_, queued)| *queued > 0).collect()
    }

    pub(crate) fn outside(&self) -> &EgressClient {
        &self.outside
    }

    /// TLS that trusts `roots` in addition to the node's CAs. Does no I/O.
    pub fn pod_tls(&self, roots: PodRoots) -> PodTls {
        self.outside.pod_tls(roots)
    }

    /// The Services that it routes to.
    pub fn table(&self) -> &Arc<ServiceTable> {
        &self.table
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
        if self.behind(SocketAddr::new(pod, port)) == Behind::Connections {
            return Err(PortInUse { port });
        }
        let _writer = self.writer.lock();
        let pods = self.pods.load();
        let Some(ports) = pods.get(&pod) else {
            let mut pods = Pods::clone(&pods);
            let ports = ArcSwap::from_pointee(vec![(port, handler)]);
            pods.insert(pod, Arc::new(ports));
            self.pods.store(Arc::new(pods));
            return Ok(());
        };
        let mut list = Vec::clone(&ports.load());
        if list.iter().any(|(taken, _)| *taken == port) {
            return Err(PortInUse { port });
        }
        list.push((port, handler));
        ports.store(Arc::new(list));
        Ok(())
    }

    /// Removes a port's handler. Accepted requests continue.
    pub fn unlisten(&self, pod: IpAddr, port: u16) {
        let _writer = self.writer.lock();
        let pods = self.pods.load();
        let Some(ports) = pods.get(&pod) else {
            return;
        };
        let mut list = Vec::clone(&ports.load());
        list.retain(|(taken, _)| *taken != port);
        if list.is_empty() {
            let mut pods = Pods::clone(&pods);
            pods.remove(&pod);
            self.pods.store(Arc::new(pods));
        } else {
            ports.store(Arc::new(list));
        }
    }

    /// Records a node's pod address range.
    pub fn set_node(&self, name: &str, range: Cidr) {
        let _writer = self.writer.lock();
        let nodes = self.nodes.load();
        if nodes
            .get(&range.base())
            .is_some_and(|(known, node)| *known == range && &**node == name)
        {
            return;
        }
        let mut nodes = imbl::OrdMap::clone(&nodes);
        nodes.insert(range.base(), (range, name.into()));
        self.nodes.store(Arc::new(nodes));
    }

    /// Forgets a node's range.
    pub fn remove_node(&self, name: &str) {
        let _writer = self.writer.lock();
        let nodes: imbl::OrdMap<_, _> = self
            .nodes
            .load()
            .iter()
            .filter(|(_, (_, node))| &**node != name)
            .map(|(base, entry)| (*base, entry.clone()))
            .collect();
        self.nodes.store(Arc::new(nodes));
    }

    /// Records whether a node is lost. Its warm standbys are not used meanwhile.
    pub fn set_lost(&self, name: &str, is_lost: bool) {
        let mut lost = self.lost.lock();
        if is_lost {
            lost.insert(name.into());
        } else {
            lost.remove(name);
        }
    }

    pub(crate) fn is_lost(&self, name: &str) -> bool {
        self.lost.lock().contains(name)
    }

    pub(crate) fn node_of(&self, pod: IpAddr) -> Option<Arc<str>> {
        let nodes = self.nodes.load();
        let (_, (range, node)) = nodes.get_prev(&pod)?;
        range.contains(pod).then(|| node.clone())
    }

    pub(crate) fn node_name(&self) -> &str {
        &self.config.node_name
    }

    /// Whether an address belongs to a pod of any node. A node's range may lie outside the
    /// cluster's, if an earlier version or an administrator assigned it.
    pub(crate) fn is_pod(&self, ip: IpAddr) -> bool {
        self.config.cluster_cidr.contains(ip) || self.node_of(ip).is_some()
    }

    /// Whether an address is in the Service range.
    pub(crate) fn is_service(&self, ip: IpAddr) -> bool {
        self.config.service_cidr.contains(ip)
    }

    pub(crate) async fn dial(&self, node: &str) -> std::io::Result<Box<dyn Wire>> {
        self.remote.dial(node).await
    }

    /// Sends a request from a pod of this node to the authority of its URI: the pod itself, another
    /// pod, a Service, or an external host.
    ///
    /// # Errors
    /// See [`SendError`]. A response is never an error, whatever its status.
    pub async fn send(
        &self,
        caller: &Caller,
        mut request: Request<Body>,
        options: SendOptions,
    ) -> Result<Response<Body>, SendError> {
        let from = self.policies.peer(caller.ip);
        let mut span = self.client_span(&from, &mut request);
        sent_by(&mut request, from);
        let outcome = self.route(caller, request, options).await;
        match &outcome {
            Ok(response) => span.respond(response.status()),
            Err(error) => span.fail(error_type(error)),
        }
        outcome
    }

    async fn route(
        &self,
        caller: &Caller,
        mut request: Request<Body>,
        options: SendOptions,
    ) -> Result<Response<Body>, SendError> {
        let host = request.uri().host().unwrap_or_default();
        let mut alias = caller.address_of(host).map(|ip| match ip {
            IpAddr::V4(ip) => ip.to_string(),
            IpAddr::V6(ip) => format!("[{ip}]"),
        });
        for _ in 0..ALIASES_MAX {
            let Some(authority) = request.uri().authority() else {
                return Err(SendError::BadRequest(format!(
                    "{:?} names no host",
                    request.uri()
                )));
            };
            let tls = request.uri().scheme() == Some(&Scheme::HTTPS);
            let port = authority.port_u16().unwrap_or(if tls { 443 } else { 80 });
            let host = alias.as_deref().unwrap_or(authority.host());
            let target = match names::resolve(&self.table, &caller.namespace, host) {
                Resolved::Ip(ip) => match self.table.by_cluster_ip(ip) {
                    Some(service) => Resolved::Service(service),
                    None => Resolved::Ip(ip),
                },
                target => target,
            };
            return match target {
                Resolved::Service(service) => match &service.def.external_name {
                    Some(name) => {
                        alias = Some(name.trim_end_matches('.').to_owned());
                        BackendProtocol::declare(service.def.protocol_of(port), &mut request);
                        continue;
                    }
                    None => {
                        self.to_service(&service, port, Some(caller.ip), request, options)
                            .await
                    }
                },
                Resolved::Loopback => {
                    let to = SocketAddr::new(caller.ip, port);
                    deny_tls(tls, to)?;
                    settle(self.deliver(to, request).await, to)
                }
                Resolved::Pods(pods) => {
                    let Some(endpoint) = pods.choose(&mut rand::rng()) else {
                        return Err(SendError::NoSuchName(host.to_owned()));
                    };
                    let to = SocketAddr::new(endpoint.addr.ip(), port);
                    settle(self.to_endpoint(endpoint, to, request, options).await, to)
                }
                Resolved::Ip(ip) if self.is_pod(ip) => {
                    let to = SocketAddr::new(ip, port);
                    settle(self.to_pod(to, request).await, to)
                }
                Resolved::Ip(ip) if self.config.service_cidr.contains(ip) => {
                    Err(SendError::Refused {
                        to: SocketAddr::new(ip, port).to_string(),
                        why: "no Service has this address".into(),
                    })
                }
                Resolved::Ip(ip)
                    if let Some((service, index)) = self
                        .table
                        .published(SocketAddr::new(ip, port), Use::Connections) =>
                {
                    admit(&service, caller.ip, SocketAddr::new(ip, port))?;
                    let (index, client) = (Some(index), Some(caller.ip));
                    let scope = Scope::External;
                    self.balance(&service, index, None, scope, client, request, options)
                        .await
                }
                Resolved::Ip(_) | Resolved::Outside => {
                    let place = self.outside_socket(caller.ip, authority.as_str())?;
                    if let Some(name) = alias {
                        request = redirect(request, &format!("{name}:{port}"))?;
                    }
                    let answer = Box::pin(self.leave_cluster(request, limits(options))).await?;
                    Ok(answer.map(|body| place.until_end_of(body)))
                }
                Resolved::Nothing => Err(SendError::NoSuchName(host.to_owned())),
            };
        }
        Err(SendError::NoSuchName(alias.unwrap_or_default()))
    }

    /// Sends a request that came to a port of this node.
    ///
    /// # Errors
    /// See [`SendError`].
    pub async fn send_node_port(
        self: &Arc<Self>,
        at: SocketAddr,
        client: IpAddr,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, SendError> {
        sent_by(&mut request, Peer::Address(client));
        let Some((service, port)) = self.table.at(at, Use::Connections) else {
            return Err(SendError::Refused {
                to: at.to_string(),
                why: "no Service has this port of the node".into(),
            });
        };
        admit(&service, client, at)?;
        self.from_outside(service, port, Scope::External, client, request)
            .await
    }

    /// Sends a request that an Ingress routed to a port of a Service. As with other gateways, it
    /// goes directly to the pods, so the Service's traffic policies do not apply.
    ///
    /// # Errors
    /// See [`SendError`].
    pub async fn send_ingress(
        self: &Arc<Self>,
        (namespace, name, port): (&str, &str, &PortRef),
        client: IpAddr,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, SendError> {
        sent_by(&mut request, Peer::Address(client));
        let refused = |why: String| SendError::Refused {
            to: format!("Service {namespace}/{name}"),
            why,
        };
        let Some(service) = self.table.by_name(namespace, name) else {
            return Err(refused("there is no such Service".into()));
        };
        if let (Some(host), PortRef::Number(port)) = (&service.def.external_name, port) {
            BackendProtocol::declare(service.def.protocol_of(*port), &mut request);
            let request = redirect(request, &format!("{}:{port}", host.trim_end_matches('.')))?;
            let limits = limits(SendOptions::default());
            return Box::pin(self.leave_cluster(request, limits)).await;
        }
        let mut ports = service.def.ports.iter();
        let index = ports.position(|known| match port {
            PortRef::Number(number) => known.port == *number,
            PortRef::Name(name) => known.name == *name,
        });
        let Some(index) = index else {
            return Err(refused(format!("it has no port {port}")));
        };
        self.from_outside(service, index, Scope::Gateway, client, request)
            .await
    }

    /// Sends a request of a client outside to a Service's port.
    async fn from_outside(
        self: &Arc<Self>,
        service: Arc<Service>,
        port: usize,
        scope: Scope,
        client: IpAddr,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, SendError> {
        let options = SendOptions::default();
        let mut span = self.gateway_span(client, &mut request);
        let outcome = if request.headers().contains_key(header::UPGRADE) {
            let divided = self.divided(&service, Some(port));
            let (service, port) = divided.unwrap_or((service, port));
            let to = (&*service, port, scope);
            Box::pin(self.ask_for_upgrade(to, client, request, options)).await
        } else {
            let (port, client) = (Some(port), Some(client));
            self.balance(&service, port, None, scope, client, request, options)
                .await
        };
        span.respond(
            outcome
                .as_ref()
                .map_or_else(failure_status, Response::status),
        );
        outcome
    }

    async fn to_service(
        &self,
        service: &Service,
        port: u16,
        client: Option<IpAddr>,
        mut request: Request<Body>,
        options: SendOptions,
    ) -> Result<Response<Body>, SendError> {
        let index = service.port_index(port);
        if index.is_none() && !service.def.headless {
            return Err(SendError::Refused {
                to: format!("{}:{port}", service.id()),
                why: "the Service has no such port".into(),
            });
        }
        BackendProtocol::declare(service.def.protocol_of(port), &mut request);
        // Knative's Routes are splits, and its runtime contract promises this field on every request.
        if let Some(client) = client.filter(|_| !service.def.split.is_empty()) {
            add_forwarded(&mut request, client);
        }
        // A headless name resolves to the pods, so the port is the pod's own.
        let (index, override_port) = match service.def.headless {
            true => (None, Some(port)),
            false => (index, None),
        };
        let scope = Scope::Internal;
        self.balance(
            service,
            index,
            override_port,
            scope,
            client,
            request,
            options,
        )
        .await
    }

    /// Tries one endpoint after another until one accepts the request. A refusal means that no
    /// guest has seen the request, or that it is read-only, so no effect is repeated.
    #[allow(clippy::too_many_arguments)] // one call site per way in; a struct would only rename them
    async fn balance(
        &self,
        service: &Service,
        port: Option<usize>,
        override_port: Option<u16>,
        scope: Scope,
        client: Option<IpAddr>,
        mut request: Request<Body>,
        options: SendOptions,
    ) -> Result<Response<Body>, SendError> {
        let divided = self.divided(service, port);
        let (service, port) = match &divided {
            Some((service, port)) => (&**service, Some(*port)),
            None => (service, port),
        };
        // The port of a split's target takes precedence over that of the Service that was asked for.
        if let Some(protocol) = port.and_then(|index| service.def.ports.get(index)?.protocol) {
            request.extensions_mut().insert(protocol);
        }
        if override_port.is_none()
            && let Some(stay) = Stay::begin(service, &self.table)
        {
            let way = (port, scope, client);
            return Box::pin(self.to_scaled(service, way, stay, request, options)).await;
        }
        let mut tried = Tried::default();
        let mut deadline: Option<Instant> = None;
        loop {
            let Some(endpoint) = service.pick(port, scope, client, &tried) else {
                let now = Instant::now();
                // Without any endpoints, fail immediately. Only a refused request waits for the
                // table to catch up.
                let Some(deadline) = deadline.filter(|deadline| now < *deadline) else {
                    let began = deadline.map_or(now, |deadline| deadline - REFUSED_WAIT);
                    self.count_unserved(service, &request, began.into_std());
                    return Err(SendError::NoEndpoints {
                        service: service.id(),
                    });
                };
                service.changed(REFUSED_PAUSE.min(deadline - now)).await;
                tried.clear();
                continue;
            };
            let mut to = endpoint.addr;
            if let Some(port) = override_port {
                to.set_port(port);
            }
            let in_flight = InFlight::new(endpoint.clone());
            let outcome = self.to_endpoint(&endpoint, to, request, options).await;
            drop(in_flight);
            match outcome {
                Ok(response) => return Ok(response),
                Err(Undelivered::Failed(error)) => return Err(error),
                Err(Undelivered::Refused { request: back, .. }) => {
                    deadline.get_or_insert_with(|| Instant::now() + REFUSED_WAIT);
                    tried.push(endpoint.addr);
                    request = *back;
                }
            }
        }
    }

    pub(crate) async fn to_endpoint(
        &self,
        endpoint: &Endpoint,
        to: SocketAddr,
        request: Request<Body>,
        options: SendOptions,
    ) -> Result<Response<Body>, Undelivered> {
        match &endpoint.place {
            Place::ThisNode => {
                deny_tls(is_tls(&request), to).map_err(Undelivered::Failed)?;
                self.deliver(to, request).await
            }
            Place::Node(node) => self.to_remote(node, to, request).await,
            // A manually written endpoint has a pod's address without a reference to the pod.
            Place::Outside if self.is_pod(to.ip()) => self.to_pod(to, request).await,
            Place::Outside => Box::pin(self.to_program(to, request, limits(options)))
                .await
                .map_err(Undelivered::Failed),
        }
    }

    async fn to_pod(
        &self,
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        match self.node_of(to.ip()) {
            Some(node) if *node == *self.config.node_name => {
                deny_tls(is_tls(&request), to).map_err(Undelivered::Failed)?;
                self.deliver(to, request).await
            }
            Some(node) => self.to_remote(&node, to, request).await,
            None => Err(Undelivered::Refused {
                request: Box::new(request),
                why: "no node has pods in this range",
            }),
        }
    }

    pub(crate) async fn to_remote(
        &self,
        node: &str,
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        deny_tls(is_tls(&request), to).map_err(Undelivered::Failed)?;
        // The transport detects a lost node, and a guest's own timeouts are enforced by its sandbox.
        let after = POD_RESPONSE_MAX;
        match tokio::time::timeout(after, self.remote.send(node, to, request)).await {
            Ok(outcome) => outcome,
            Err(_) => Err(Undelivered::Failed(SendError::Timeout {
                what: "the response of a pod on another node",
                after,
            })),
        }
    }

    /// Whether anything listens on this port of a pod of this node.
    pub fn is_listening(&self, at: SocketAddr) -> bool {
        self.behind(at) != Behind::Nobody
    }

    /// The HTTP component behind a port of a pod of this node.
    pub(crate) fn handler(&self, at: SocketAddr) -> Option<Arc<dyn HttpHandler>> {
        let pods = self.pods.load();
        let ports = pods.get(&at.ip())?.load();
        let found = ports.iter().find(|(port, _)| *port == at.port());
        found.map(|(_, handler)| handler.clone())
    }

    /// Delivers a request to a pod of this node by a function call, without checking policies. This
    /// is for probes and port forwarding; other callers use [`deliver`](Self::deliver).
    ///
    /// # Errors
    /// [`Undelivered::Refused`] when nothing listens there.
    pub async fn deliver_local(
        &self,
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        match self.handler(to) {
            Some(handler) => handler.handle(request).await,
            // Try a guest that listens on a socket.
            None => Box::pin(self.in_flight(to.ip(), self.ask_listener(to, request))).await,
        }
    }
}

/// Checks a client against the Service's `loadBalancerSourceRanges`.
fn admit(service: &Service, client: IpAddr, at: SocketAddr) -> Result<(), SendError> {
    if service.def.admits(client) {
        return Ok(());
    }
    Err(SendError::Denied {
        to: at.to_string(),
        why: "the Service's loadBalancerSourceRanges do not include this client".into(),
    })
}

fn is_tls(request: &Request<Body>) -> bool {
    request.uri().scheme() == Some(&Scheme::HTTPS)
}

/// Rejects TLS to a pod: HTTP containers get requests, not connections, so they cannot terminate
/// it.
fn deny_tls(tls: bool, to: SocketAddr) -> Result<(), SendError> {
    if !tls {
        return Ok(());
    }
    Err(SendError::Denied {
        to: to.to_string(),
        why: "use http:// to reach pods; traffic between nodes is encrypted regardless".into(),
    })
}

fn limits(options: SendOptions) -> Limits {
    Limits {
        connect: options.connect_timeout,
        first_byte: options.first_byte_timeout,
    }
}

fn settle(
    outcome: Result<Response<Body>, Undelivered>,
    to: SocketAddr,
) -> Result<Response<Body>, SendError> {
    outcome.map_err(|undelivered| match undelivered {
        Undelivered::Failed(error) => error,
        Undelivered::Refused { why, .. } => SendError::Refused {
            to: to.to_string(),
            why: why.into(),
        },
    })
}
