//! Sends a request to one destination: a pod or standby of any node, or an external endpoint.

use super::floods::Floods;
use crate::body::Body;
use crate::caller::SendOptions;
use crate::delivery::Delivery;
use crate::egress::Egress;
use crate::error::SendError;
use crate::extensions::{ForStandby, InFlood, WithoutGuest, tenant};
use crate::handler::Undelivered;
use crate::outside::Limits;
use crate::remote::RemoteTransport;
use crate::standby::{SetKey, WarmStandby};
use crate::table::{Endpoint, Location, Service, ServiceTable};
use crate::topology::Topology;
use crate::tunnel::lend;
use http::uri::Scheme;
use http::{Request, Response};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::time::Instant;

/// The location of a standby.
pub(super) enum Standby {
    /// On this node, for requests to this port.
    Local(Arc<WarmStandby>, u16),
    /// Perhaps on the node that had the last pod, which had this address.
    Remote(SetKey, Arc<str>, SocketAddr),
}

/// Chooses between local delivery, another node and egress.
pub(crate) struct Forwarder {
    pub(crate) topology: Arc<Topology>,
    pub(crate) delivery: Arc<Delivery>,
    pub(crate) remote: Arc<dyn RemoteTransport>,
    pub(crate) egress: Arc<Egress>,
    pub(crate) floods: Floods,
}

impl Forwarder {
    pub(super) async fn to_endpoint(
        &self,
        endpoint: &Endpoint,
        to: SocketAddr,
        request: Request<Body>,
        options: SendOptions,
    ) -> Result<Response<Body>, Undelivered> {
        match &endpoint.place {
            Location::ThisNode if self.delivery.migration.has_moved(to.ip()) => {
                Box::pin(self.to_pod(to, request)).await
            }
            Location::ThisNode => {
                deny_tls(is_tls(&request), to).map_err(Undelivered::Failed)?;
                self.delivery.deliver(to, request).await
            }
            Location::Node(node) => self.to_remote(node, to, request).await,
            // A manually written endpoint has a pod's address without a reference to the pod.
            Location::Outside if self.topology.is_pod(to.ip()) => {
                Box::pin(self.to_pod(to, request)).await
            }
            Location::Outside => Box::pin(self.to_external(to, request, options)).await,
        }
    }

    pub(super) fn is_external(&self, endpoint: &Endpoint) -> bool {
        endpoint.place == Location::Outside && !self.topology.is_pod(endpoint.addr.ip())
    }

    /// Returns the request for another endpoint if there was no connection.
    async fn to_external(
        &self,
        to: SocketAddr,
        request: Request<Body>,
        options: SendOptions,
    ) -> Result<Response<Body>, Undelivered> {
        let (head, body) = request.into_parts();
        let (body, lender) = lend(body);
        let request = Request::from_parts(head.clone(), body);
        let outcome = self.egress.to_endpoint(to, request, limits(options)).await;
        outcome.map_err(|error| match (error, lender.take_back()) {
            (SendError::Refused { .. }, Some(body)) => Undelivered::Refused {
                request: Box::new(Request::from_parts(head, body)),
                why: "nothing is listening on that port, or the host is unreachable",
            },
            (error, _) => Undelivered::Failed(error),
        })
    }

    pub(super) async fn to_pod(
        &self,
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        let has_moved = self.delivery.migration.has_moved(to.ip());
        match self.topology.node_of(to.ip()) {
            Some(node) if *node == *self.topology.node_name() && !has_moved => {
                deny_tls(is_tls(&request), to).map_err(Undelivered::Failed)?;
                self.delivery.deliver(to, request).await
            }
            Some(node) => self.to_remote(&node, to, request).await,
            None => Err(Undelivered::Refused {
                request: Box::new(request),
                why: "no node has pods in this range",
            }),
        }
    }

    async fn to_remote(
        &self,
        node: &str,
        to: SocketAddr,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        deny_tls(is_tls(&request), to).map_err(Undelivered::Failed)?;
        let tenant = tenant(&request);
        let has_neighbour = || self.egress.client.host.sockets_held(&tenant).1 > 0;
        let namespace = tenant.namespace_name().unwrap_or_default();
        let waiting = self.floods.enter(namespace, Instant::now(), has_neighbour);
        if waiting.is_flood {
            request.extensions_mut().insert(InFlood);
        }
        // It needs no timer here: the transport detects a lost node, and the pod's node enforces the request's timeout.
        let mut response = self.remote.send(node, to, request).await?;
        if waiting.is_flood {
            response.extensions_mut().insert(WithoutGuest);
        }
        Ok(response)
    }

    /// The standby that may serve a Service without pods.
    pub(super) fn find_standby(
        &self,
        table: &ServiceTable,
        service: &Service,
        port: Option<usize>,
    ) -> Option<Standby> {
        let key = service.def.answered_by.clone()?;
        let last = service.demand()?.last_at(port)?;
        if let Some(standby) = table.standbys().find(&key, last.addr.ip()) {
            return Some(Standby::Local(standby, last.addr.port()));
        }
        let node = self.topology.node_of(last.addr.ip())?;
        let is_usable = last.place == Location::Node(node.clone()) && !self.topology.is_lost(&node);
        is_usable.then_some(Standby::Remote(key, node, last.addr))
    }

    /// Sends a request to a standby. It is refused if the standby turns out to be unavailable.
    pub(super) async fn to_standby(
        &self,
        standby: Standby,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        match standby {
            Standby::Local(standby, port) => {
                self.delivery.to_standby(&standby, port, request).await
            }
            Standby::Remote(key, node, to) => {
                request.extensions_mut().insert(ForStandby(key));
                let mut outcome = self.to_remote(&node, to, request).await;
                if let Err(Undelivered::Refused { request, .. }) = &mut outcome {
                    // Remove the mark, so that a retry reaches the pod at its address.
                    request.extensions_mut().remove::<ForStandby>();
                }
                outcome
            }
        }
    }
}

fn is_tls(request: &Request<Body>) -> bool {
    request.uri().scheme() == Some(&Scheme::HTTPS)
}

/// Rejects TLS to a pod: HTTP containers get requests, not connections, so they cannot terminate
/// it.
pub(super) fn deny_tls(tls: bool, to: SocketAddr) -> Result<(), SendError> {
    if !tls {
        return Ok(());
    }
    Err(SendError::Denied {
        to: to.to_string(),
        why: "use http:// to reach pods; traffic between nodes is encrypted regardless".into(),
    })
}

pub(super) fn limits(options: SendOptions) -> Limits {
    Limits {
        connect: options.connect_timeout,
        first_byte: options.first_byte_timeout,
    }
}
