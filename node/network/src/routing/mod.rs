//! Routes HTTP requests by name, address, node port or Ingress backend.
//!
//! [`Router`] finds the destination. For a Service, `split` and `balance` pick an endpoint, and
//! `forward` sends the request there.
//!
//! The futures of rare paths are boxed. Otherwise every call's future would be as large as the
//! largest of them, and would be copied from function to function.

mod attempt;
mod balance;
mod floods;
mod forward;
mod split;

pub(crate) use forward::Forwarder;

use crate::body::{Body, holding};
use crate::broker::{self, Brokers};
use crate::caller::{Caller, SendOptions};
use crate::delivery::Delivery;
use crate::egress::Egress;
use crate::error::{SendError, failure_status};
use crate::extensions::{Destination, ForHttpPort, sender, sent_by};
use crate::handler::Undelivered;
use crate::message::add_forwarded;
use crate::netpolicy::Peer;
use crate::outside::redirect;
use crate::protocol::BackendProtocol;
use crate::socket_table::{Client, Resource};
use crate::sockets::{Reach, SocketRouter};
use crate::stream_client;
use crate::table::names::{self, BROKER_ADDRESS, Resolved};
use crate::table::{OwnRoute, PortRef, Scope, Service, ServiceTable, Use};
use crate::topology::Topology;
use crate::traffic::{Observer, error_type};
use crate::upgrades::declare_scheme;
use balance::{Balancer, Entry, TargetPort};
use euston_shares::Tenant;
use forward::{deny_tls, limits};
use http::uri::Scheme;
use http::{Request, Response, header};
use http_body::Body as _;
use rand::seq::IndexedRandom;
use split::Splitter;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// How many aliases (ExternalName) are followed from one to the next.
const ALIASES_MAX: usize = 4;

/// Routes the requests that enter the pod network on this node.
pub(crate) struct Router {
    topology: Arc<Topology>,
    table: Arc<ServiceTable>,
    observer: Arc<Observer>,
    delivery: Arc<Delivery>,
    egress: Arc<Egress>,
    balancer: Balancer,
    brokers: Arc<Brokers>,
    /// For upgrade requests, which need a connection.
    sockets: Arc<SocketRouter>,
}

impl Router {
    pub(crate) fn new(
        table: Arc<ServiceTable>,
        observer: Arc<Observer>,
        forwarder: Forwarder,
        sockets: Arc<SocketRouter>,
        brokers: Arc<Brokers>,
    ) -> Self {
        Self {
            topology: forwarder.topology.clone(),
            table: table.clone(),
            observer: observer.clone(),
            delivery: forwarder.delivery.clone(),
            egress: forwarder.egress.clone(),
            balancer: Balancer {
                table,
                observer,
                splitter: Splitter::default(),
                forwarder,
            },
            brokers,
            sockets,
        }
    }

    /// Sends a request from a pod of this node to the authority of its URI: the pod itself, another
    /// pod, a Service, a Broker or an external host. Policies see it as coming from `from`.
    pub(crate) async fn send(
        &self,
        caller: &Caller,
        from: Peer,
        mut request: Request<Body>,
        options: SendOptions,
    ) -> Result<Response<Body>, SendError> {
        let mut span = self.observer.client_span(&from, &mut request);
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
                        let entry = internal_entry(&service, port, caller.ip, &mut request)?;
                        self.balancer.send(&service, entry, request, options).await
                    }
                },
                Resolved::Loopback => {
                    let to = SocketAddr::new(caller.ip, port);
                    deny_tls(tls, to)?;
                    settle(Box::pin(self.delivery.deliver(to, request)).await, to)
                }
                Resolved::Pods(pods) => {
                    let Some(endpoint) = pods.choose(&mut rand::rng()) else {
                        return Err(SendError::NoSuchName(host.to_owned()));
                    };
                    let to = SocketAddr::new(endpoint.addr.ip(), port);
                    let sending = self
                        .balancer
                        .forwarder
                        .to_endpoint(endpoint, to, request, options);
                    settle(Box::pin(sending).await, to)
                }
                Resolved::Ip(BROKER_ADDRESS) => {
                    let to = SocketAddr::new(BROKER_ADDRESS, port);
                    deny_tls(tls, to)?;
                    if port != broker::PORT {
                        return Err(SendError::Refused {
                            to: authority.to_string(),
                            why: "Brokers listen on port 80".into(),
                        });
                    }
                    Box::pin(self.brokers.send(sender(&request), request)).await
                }
                Resolved::Ip(ip) if self.topology.is_pod(ip) => {
                    let to = SocketAddr::new(ip, port);
                    settle(
                        Box::pin(self.balancer.forwarder.to_pod(to, request)).await,
                        to,
                    )
                }
                Resolved::Ip(ip) if self.topology.is_service(ip) => Err(SendError::Refused {
                    to: SocketAddr::new(ip, port).to_string(),
                    why: "no Service has this address".into(),
                }),
                Resolved::Ip(ip)
                    if let Some((service, index)) = self
                        .table
                        .published(SocketAddr::new(ip, port), Use::Connections) =>
                {
                    admit(&service, caller.ip, SocketAddr::new(ip, port))?;
                    let entry = Entry {
                        port: TargetPort::Index(index),
                        scope: Scope::External,
                        client: caller.ip,
                        is_open_route: false,
                    };
                    Box::pin(self.balancer.send(&service, entry, request, options)).await
                }
                Resolved::Ip(ip) if let Some(to) = self.table.on_host(ip, port) => {
                    self.egress.to_endpoint(to, request, limits(options)).await
                }
                Resolved::Ip(_) | Resolved::Outside => {
                    // The event deliveries of all namespaces have one address, so a pod's limit does not suit them.
                    let is_pod = caller.ip != self.topology.reserved_address(0);
                    let permit = is_pod.then(|| {
                        self.delivery
                            .sockets
                            .enter(caller.ip)
                            .permit(Resource::Outside)
                    });
                    let permit = permit.transpose().map_err(|error| SendError::Failed {
                        to: authority.to_string(),
                        why: error.to_string(),
                    })?;
                    if let Some(name) = alias {
                        request = redirect(request, &format!("{name}:{port}"))?;
                    }
                    let response = self.egress.to_host(request, limits(options)).await?;
                    Ok(response.map(|body| match body.is_end_stream() {
                        true => body,
                        false => holding(body, permit),
                    }))
                }
                Resolved::Nothing => Err(SendError::NoSuchName(host.to_owned())),
            };
        }
        Err(SendError::NoSuchName(alias.unwrap_or_default()))
    }

    /// The Service and the position of its port that a pod reaches at an address.
    pub(crate) fn service_at(
        &self,
        to: SocketAddr,
        pod: IpAddr,
    ) -> Result<(Arc<Service>, usize, Scope), SendError> {
        let refused = || SendError::Refused {
            to: to.to_string(),
            why: "no Service has this address and port".into(),
        };
        if let Some(service) = self.table.by_cluster_ip(to.ip()) {
            let port = service.port_index(to.port()).ok_or_else(refused)?;
            return Ok((service, port, Scope::Internal));
        }
        let published = self.table.published(to, Use::Connections);
        let is_reserved = || self.topology.is_service(to.ip()) || to.ip() == BROKER_ADDRESS;
        let (service, port) = published.filter(|_| !is_reserved()).ok_or_else(refused)?;
        admit(&service, pod, to)?;
        Ok((service, port, Scope::External))
    }

    /// Sends a request from a pod's connection to an address of a Service. The request's host has no effect on its route.
    pub(crate) async fn send_to_address(
        &self,
        from: Peer,
        to: SocketAddr,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, SendError> {
        let client = from.ip().unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        let (service, port, scope) = self.service_at(to, client)?;
        let mut span = self.observer.client_span(&from, &mut request);
        sent_by(&mut request, from);
        let outcome = self
            .send_to_port(service, port, scope, client, request)
            .await;
        match &outcome {
            Ok(response) => span.respond(response.status()),
            Err(error) => span.fail(error_type(error)),
        }
        outcome
    }

    /// Sends a request that came to a port of this node.
    pub(crate) async fn send_node_port(
        &self,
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
        self.send_external(service, port, Scope::External, client, request)
            .await
    }

    /// Sends a request that an Ingress routed to a port of a Service. As with other gateways, it
    /// goes directly to the pods, so the Service's traffic policies do not apply.
    pub(crate) async fn send_ingress(
        &self,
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
            request
                .extensions_mut()
                .insert(Destination(service.tenant()));
            let request = redirect(request, &format!("{}:{port}", host.trim_end_matches('.')))?;
            let limits = limits(SendOptions::default());
            return self.egress.to_host(request, limits).await;
        }
        let mut ports = service.def.ports.iter();
        let index = ports.position(|known| match port {
            PortRef::Number(number) => known.port == *number,
            PortRef::Name(name) => known.name == *name,
        });
        let Some(index) = index else {
            return Err(refused(format!("it has no port {port}")));
        };
        self.send_external(service, index, Scope::Gateway, client, request)
            .await
    }

    /// Sends a request that a route of a namespace makes for a client, to a Service or to a host outside the cluster. Policies
    /// see the client, as they do for the route's backends. If it `is_confined`, the Service must be in that namespace.
    pub(crate) async fn send_for_route(
        &self,
        (namespace, client): (&Arc<str>, IpAddr),
        is_confined: bool,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, SendError> {
        let (host, tls) = (
            request.uri().host().unwrap_or_default(),
            request.uri().scheme() == Some(&Scheme::HTTPS),
        );
        let port = request
            .uri()
            .port_u16()
            .unwrap_or(if tls { 443 } else { 80 });
        match names::resolve(&self.table, namespace, host) {
            Resolved::Service(service) if is_confined && *service.def.namespace != **namespace => {
                return Err(SendError::Refused {
                    to: host.to_owned(),
                    why: "no ReferenceGrant allows the Service".into(),
                });
            }
            Resolved::Service(service) => {
                let to = (
                    &*service.def.namespace,
                    &*service.def.name,
                    &PortRef::Number(port),
                );
                return self.send_ingress(to, client, request).await;
            }
            Resolved::Ip(ip) if !self.topology.is_pod(ip) && !self.topology.is_service(ip) => {}
            Resolved::Outside => {}
            _ => return Err(SendError::NoSuchName(host.to_owned())),
        }
        sent_by(&mut request, Peer::Address(client));
        request
            .extensions_mut()
            .insert(Destination(Tenant::namespace(namespace.clone())));
        self.egress
            .to_host(request, limits(SendOptions::default()))
            .await
    }

    /// Sends a request of a client outside to a Service's port.
    async fn send_external(
        &self,
        service: Arc<Service>,
        port: usize,
        scope: Scope,
        client: IpAddr,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, SendError> {
        let mut span = self.observer.gateway_span(client, &mut request);
        let outcome = self
            .send_to_port(service, port, scope, client, request)
            .await;
        span.respond(
            outcome
                .as_ref()
                .map_or_else(failure_status, Response::status),
        );
        outcome
    }

    async fn send_to_port(
        &self,
        service: Arc<Service>,
        port: usize,
        scope: Scope,
        client: IpAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, SendError> {
        if request.headers().contains_key(header::UPGRADE) {
            return Box::pin(self.upgrade(service, port, scope, client, request)).await;
        }
        let entry = Entry {
            port: TargetPort::Index(port),
            scope,
            client,
            is_open_route: is_open_route(&request),
        };
        let mut response = self
            .balancer
            .send(&service, entry, request, SendOptions::default())
            .await?;
        if service.is_http_port(port) && response.body().size_hint().exact().is_none() {
            response.extensions_mut().insert(ForHttpPort);
        }
        Ok(response)
    }

    /// Sends an upgrade request, such as for WebSocket, to a Service's port. It gets its own
    /// connection, which the server may then take over. A `wasi:http` component responds as usual.
    async fn upgrade(
        &self,
        service: Arc<Service>,
        port: usize,
        scope: Scope,
        client: IpAddr,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, SendError> {
        declare_scheme(&mut request);
        let target = self
            .balancer
            .splitter
            .target(&self.table, &service, Some(port));
        let (service, port) = target.unwrap_or((service, port));
        let from = sender(&request);
        let tenant = from.tenant_or(|| service.tenant());
        // Servers tell their connections apart by the client's port.
        let address = SocketAddr::new(client, self.delivery.sockets.any_port());
        let mut client = Client::remote(address, from).of_service(tenant);
        client.route = request
            .extensions()
            .get()
            .map(|OwnRoute(origin)| origin.clone());
        let connected = self
            .sockets
            .to_service(&service, port, scope, &client, Reach::Any)
            .await;
        let (stream, load) = connected.map_err(|error| unconnected(&service, &error))?;
        let now = self
            .table
            .by_name(&service.def.namespace, &service.def.name);
        now.as_ref()
            .unwrap_or(&service)
            .check_private(scope, is_open_route(&request))?;
        // The load is counted while the connection is open, including after the upgrade.
        let stream = stream.holding(load);
        let after = SendOptions::default().first_byte_timeout;
        stream_client::upgrade(&self.delivery.relay, stream, &service.id(), request, after).await
    }
}

fn is_open_route(request: &Request<Body>) -> bool {
    request
        .extensions()
        .get::<OwnRoute>()
        .is_some_and(|route| !route.0.policy.restricts())
}

/// Prepares a pod's request to a port of a Service.
fn internal_entry(
    service: &Service,
    port: u16,
    client: IpAddr,
    request: &mut Request<Body>,
) -> Result<Entry, SendError> {
    let target = match service.port_index(port) {
        // A headless name resolves to the pods, so the port is the pod's own.
        _ if service.def.headless => TargetPort::Pod(port),
        Some(index) => TargetPort::Index(index),
        None => {
            return Err(SendError::Refused {
                to: format!("{}:{port}", service.id()),
                why: "the Service has no such port".into(),
            });
        }
    };
    BackendProtocol::declare(service.def.protocol_of(port), request);
    // Knative's Routes are splits, and its runtime contract promises this field on every request.
    if !service.def.split.is_empty() {
        add_forwarded(request, client);
    }
    Ok(Entry {
        port: target,
        scope: Scope::Internal,
        is_open_route: false,
        client,
    })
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

/// Converts a connection error to a request error.
fn unconnected(service: &Service, error: &io::Error) -> SendError {
    let (to, why) = (service.id(), error.to_string());
    match error.kind() {
        ErrorKind::PermissionDenied => SendError::Denied { to, why },
        ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable => SendError::Refused { to, why },
        _ => SendError::Failed { to, why },
    }
}
