//! The initiator of a connection.

use super::accept_queue::AcceptQueue;
use super::ports::{PodPorts, Resource, SocketPermit};
use super::stream::Stream;
use crate::netpolicy::Peer;
use euston_shares::Tenant;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

/// The initiator of a connection.
pub(crate) struct Client<'a> {
    pub(crate) from: SocketAddr,
    /// Its identity for policies.
    pub(crate) sender: Peer,
    /// Its pod, if that is on this node. Buffers of other clients count against the server's
    /// budget.
    pub(crate) pod: Option<&'a Arc<PodPorts>>,
    /// The Service that an external client connects to.
    pub(crate) service: Option<Tenant>,
    /// The Ingress of an upgrade request.
    pub(crate) route: Option<Arc<euston_gateway::model::Origin>>,
}

impl Client<'_> {
    /// A client that is not a pod of this node.
    pub(crate) fn remote(from: SocketAddr, sender: Peer) -> Self {
        Self {
            from,
            sender,
            pod: None,
            service: None,
            route: None,
        }
    }

    pub(crate) fn of_service(self, service: Tenant) -> Self {
        Self {
            service: Some(service),
            ..self
        }
    }

    /// The holder of the shares that the connection uses.
    pub(crate) fn tenant(&self) -> Tenant {
        self.service.clone().unwrap_or_else(|| self.sender.tenant())
    }

    /// The node itself.
    pub(crate) fn node() -> Self {
        let from = SocketAddr::from(([127, 0, 0, 1], 0));
        Self::remote(from, Peer::Address(from.ip()))
    }

    /// Creates both ends of a connection to a peer that has no budget of its own.
    pub(crate) fn pair(&self, to: SocketAddr) -> (Stream, Stream) {
        let budget = self.pod.map(|pod| pod.budget.clone()).unwrap_or_default();
        Stream::pair((self.from, &budget), (to, &budget))
    }

    /// Counts a resource against the limits of the client's pod.
    pub(crate) fn permit(&self, kind: Resource) -> io::Result<Option<SocketPermit>> {
        self.pod.map(|pod| pod.permit(kind)).transpose()
    }

    /// Connects to a listening guest, and returns the client's end.
    pub(crate) async fn enter(
        &self,
        listener: &AcceptQueue,
        to: SocketAddr,
        ports: &PodPorts,
    ) -> io::Result<Stream> {
        let own = self.pod.map_or(&ports.budget, |pod| &pod.budget);
        listener.enter((self.from, own), (to, &ports.budget)).await
    }
}
