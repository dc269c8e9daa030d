//! Node ports: one TCP or UDP listener on the node's own address for each node port of any Service.
//!
//! Listeners follow the service table. Requests to HTTP components are balanced individually, so
//! removing an endpoint loses no connection and no request. So are those to a Service's HTTP ports.
//! Other guests that listen on sockets get the connection itself.

mod admit;
mod connection;

use crate::body::{Body, plain};
use crate::listeners::SocketKey;
use crate::podnet::PodNet;
use crate::server::{self, Acceptors, ConnectionLimit, TimeoutStream};
use crate::table::{Service, Use};
use crate::workload::Workload;
use admit::OpenPort;
use ahash::{AHashMap, AHashSet};
use euston_platform::descriptors::{self, Class};
use euston_shares::Tenant;
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper::service::service_fn;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How soon a port that could not be opened is tried again.
const REOPEN_AFTER: Duration = Duration::from_secs(5);
/// How long open connections may continue after their port closes.
const DRAIN_MAX: Duration = Duration::from_secs(30);

/// The addresses and limits of the node ports.
#[derive(Debug, Clone)]
pub struct NodePortsConfig {
    /// The node's own addresses.
    pub addresses: Vec<IpAddr>,
    /// Connections of all node ports together. When a Service has used its share, new ones replace
    /// its idle ones, or wait in the kernel's backlog.
    pub connections_max: usize,
    /// Ports to skip, because the gateway serves them.
    pub not: Vec<u16>,
}

/// What happened to a listener, for the agent's log and events.
#[derive(Debug, Clone)]
pub enum NodePortEvent {
    /// The port is open.
    Opened(u16),
    /// It cannot be opened; it is tried again.
    Failed {
        /// The port.
        port: u16,
        /// The operating system's error.
        why: String,
    },
    /// No Service has it any more.
    Closed(u16),
}

/// The listeners of a node.
pub struct NodePorts {
    shutdown: CancellationToken,
    task: JoinHandle<()>,
    attempts: watch::Receiver<Attempts>,
    connections: TaskTracker,
}

impl NodePorts {
    /// Starts following the service table of `net`. Events are dropped if the channel is full, so
    /// that they never block the listeners. The calling runtime also gets the connections of HTTP ports.
    pub fn start(
        config: NodePortsConfig,
        net: Arc<PodNet>,
        events: mpsc::Sender<NodePortEvent>,
    ) -> Self {
        Self::with_overflow(config, net, events, Handle::current())
    }

    /// The same, with another runtime for floods of connections.
    #[doc(hidden)]
    pub fn with_overflow(
        config: NodePortsConfig,
        net: Arc<PodNet>,
        events: mpsc::Sender<NodePortEvent>,
        overflow: Handle,
    ) -> Self {
        let acceptors = Acceptors::new(overflow);
        net.relay().set_guests(acceptors.main.clone());
        net.table().set_own(&config.addresses, &config.not);
        net.gateway_ports().open(&config.not);
        let (shutdown, connections) = (CancellationToken::new(), acceptors.tasks.clone());
        let supervisor = Supervisor {
            limit: ConnectionLimit::new(config.connections_max, net.host()),
            config,
            net,
            events,
            open: AHashMap::new(),
            attempts: watch::Sender::default(),
            acceptors,
        };
        let attempts = supervisor.attempts.subscribe();
        let task = tokio::spawn(supervisor.run(shutdown.clone()));
        Self {
            shutdown,
            task,
            attempts,
            connections,
        }
    }

    /// Waits until a Service has the TCP port `at`, and the node has tried to listen on it.
    ///
    /// # Errors
    /// That of the last attempt.
    pub async fn listening(&self, at: SocketAddr) -> io::Result<()> {
        let (port, mut attempts) = ((at, Use::Connections), self.attempts.clone());
        let attempts = attempts.wait_for(|all| all.contains_key(&port)).await;
        let outcome = attempts.map_err(io::Error::other)?[&port].clone();
        outcome.map_err(|error| io::Error::new(error.kind(), error))
    }

    /// Completes when the last connection has ended, after [`Listeners::hand_over`](crate::Listeners::hand_over).
    pub async fn idle(&self) {
        self.connections.close();
        self.connections.wait().await;
    }

    /// Closes every listener, and waits up to `at_most` for in-flight requests.
    pub async fn shutdown(self, at_most: Duration) {
        self.shutdown.cancel();
        // A drain that takes longer is left to the runtime; its sockets close with the process.
        let _ = tokio::time::timeout(at_most, self.task).await;
    }
}

/// A port at one of the addresses, and what it is for.
type Port = (SocketAddr, Use);
/// The result of the last attempt to listen on each port that a Service has.
type Attempts = AHashMap<Port, Result<(), Arc<io::Error>>>;

struct Supervisor {
    config: NodePortsConfig,
    net: Arc<PodNet>,
    events: mpsc::Sender<NodePortEvent>,
    limit: Arc<ConnectionLimit>,
    open: AHashMap<Port, CancellationToken>,
    attempts: watch::Sender<Attempts>,
    acceptors: Acceptors,
}

impl Supervisor {
    async fn run(mut self, shutdown: CancellationToken) {
        let mut changes = self.net.table().watch_node_ports();
        loop {
            changes.mark_unchanged();
            let all_open = self.net.listeners().is_handed_over() || self.reconcile().await;
            tokio::select! {
                () = shutdown.cancelled() => break,
                changed = changes.changed() => if changed.is_err() { break },
                () = tokio::time::sleep(REOPEN_AFTER), if !all_open => {}
            }
        }
        for (_, close) in self.open.drain() {
            close.cancel();
        }
        self.acceptors.tasks.close();
        self.acceptors.tasks.wait().await;
    }

    /// Opens and closes listeners until they are those of the table; `false` if one cannot be
    /// opened.
    async fn reconcile(&mut self) -> bool {
        let mut ports = self.net.table().all_node_ports();
        let not = &self.config.not;
        ports.retain(|(_, port, purpose)| *purpose != Use::Connections || !not.contains(port));
        let addresses = self.config.addresses.iter();
        let wanted: AHashSet<Port> = addresses
            .flat_map(|ip| {
                let here = ports
                    .iter()
                    .filter(move |(at, ..)| at.is_none_or(|at| at == *ip));
                here.map(move |(_, port, purpose)| (SocketAddr::new(*ip, *port), *purpose))
            })
            .filter(|(at, purpose)| {
                *purpose != Use::Connections || !self.net.table().is_for_listener(*at)
            })
            .collect();
        let (events, listeners) = (&self.events, self.net.listeners());
        self.open.retain(|port, close| {
            let keep = wanted.contains(port);
            if !keep {
                close.cancel();
                listeners.close(key(*port));
                let _ = events.try_send(NodePortEvent::Closed(port.0.port()));
            }
            keep
        });
        self.attempts
            .send_modify(|all| all.retain(|port, _| wanted.contains(port)));
        let (mut all_open, mut errors) = (true, BTreeMap::new());
        for port in wanted {
            if self.open.contains_key(&port) {
                continue;
            }
            let close = CancellationToken::new();
            let outcome = self.listen(port, close.clone()).await.map_err(Arc::new);
            let event = match &outcome {
                Ok(()) => {
                    self.open.insert(port, close);
                    NodePortEvent::Opened(port.0.port())
                }
                Err(error) => {
                    all_open = false;
                    let (at, purpose) = port;
                    let what = match purpose {
                        Use::Connections => "TCP",
                        Use::Datagrams => "UDP",
                        Use::Health => "health checks",
                    };
                    let why = format!("cannot listen on {at} for {what}: {error}");
                    if let Some((service, _)) = self.net.table().at(at, purpose) {
                        let def = &service.def;
                        errors.insert(
                            Workload::new(&def.namespace, "Service", &def.name),
                            why.clone(),
                        );
                    }
                    NodePortEvent::Failed {
                        port: at.port(),
                        why,
                    }
                }
            };
            let _ = self.events.try_send(event);
            self.attempts.send_modify(|all| {
                all.insert(port, outcome);
            });
        }
        self.net.traffic().set_port_errors(errors);
        all_open
    }

    async fn listen(&self, (at, purpose): Port, close: CancellationToken) -> io::Result<()> {
        let net = self.net.clone();
        let permit = net.host().socket(&tenant(&net, (at, purpose)))?;
        if purpose == Use::Datagrams {
            let socket = net.listeners().udp(at).await?;
            self.admit(&socket, (at, purpose))?;
            let serving = net.sockets().clone().serve_datagrams(socket, at);
            self.acceptors.tasks.spawn(async move {
                let _permit = permit;
                tokio::select! {
                    () = net.listeners().serve(serving) => {}
                    () = close.cancelled() => {}
                }
            });
            return Ok(());
        }
        let port = ListeningPort { net, at, purpose };
        let listener = self.net.listeners().tcp(at).await?;
        self.admit(&listener, (at, purpose))?;
        let port = OpenPort {
            port,
            _permit: permit,
            limit: self.limit.clone(),
            close,
        };
        self.acceptors.start(listener, port);
        Ok(())
    }

    fn admit(&self, socket: &impl AsRawFd, port: Port) -> io::Result<()> {
        let admitted = descriptors::admit(socket, Class::Application);
        admitted.inspect_err(|_| self.net.listeners().close(key(port)))
    }
}

/// The holder of the shares that a port and its clients use.
fn tenant(net: &PodNet, (at, purpose): Port) -> Tenant {
    let Some((service, _)) = net.table().at(at, purpose) else {
        return Tenant::namespace("closed ports");
    };
    // Apart from the namespace, so that a busy Service still passes its load balancer's checks.
    if purpose == Use::Health {
        return Tenant::application("health checks", service.id());
    }
    match service.endpoints().any(None) {
        // The Service of a pod's host ports has no namespace.
        Some(pod) if service.def.namespace.is_empty() => {
            net.policies().peer(pod.addr.ip()).tenant()
        }
        _ => service.tenant(),
    }
}

fn key((address, purpose): Port) -> SocketKey {
    let is_udp = purpose == Use::Datagrams;
    SocketKey { address, is_udp }
}

/// What a connection to a port needs to know.
#[derive(Clone)]
struct ListeningPort {
    net: Arc<PodNet>,
    at: SocketAddr,
    purpose: Use,
}

/// Serves the health check that tells load balancers whether to send a Service's traffic to this
/// node, as kube-proxy does.
async fn serve_health(
    stream: TcpStream,
    at: SocketAddr,
    net: Arc<PodNet>,
    close: CancellationToken,
) {
    let service = service_fn(move |_: Request<Incoming>| {
        let answer = match net.table().at(at, Use::Health) {
            Some((service, _)) => health(&service),
            None => plain(StatusCode::NOT_FOUND, "no Service has this port any more"),
        };
        async move { Ok::<_, Infallible>(answer) }
    });
    server::serve(TimeoutStream::new(stream), service, false, close, DRAIN_MAX).await;
}

fn health(service: &Service) -> Response<Body> {
    let count = service.endpoints().count_here();
    let status = match count {
        0 => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::OK,
    };
    let (namespace, name) = (&service.def.namespace, &service.def.name);
    // Names of objects need no escapes.
    let text = format!(
        r#"{{"service":{{"namespace":"{namespace}","name":"{name}"}},"localEndpoints":{count},"serviceProxyHealthy":true}}"#
    );
    let mut response = plain(status, &text);
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}
