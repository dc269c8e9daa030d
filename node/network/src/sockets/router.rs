//! The state that routing of connections, datagrams and lookups shares.

use super::flows::OpenFlows;
use super::link::Links;
use super::local::LocalSockets;
use super::replies::ReplyPaths;
use crate::broker::Brokers;
use crate::delivery::Delivery;
use crate::host::Host;
use crate::netpolicy::NetPolicies;
use crate::policy::GatewayPorts;
use crate::relay::Relay;
use crate::remote::{RemoteTransport, Wire};
use crate::socket_table::SocketTable;
use crate::table::ServiceTable;
use crate::topology::Topology;
use euston_shares::Pool;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};

/// Routes the socket traffic of this node's pods.
pub(crate) struct SocketRouter {
    pub(super) topology: Arc<Topology>,
    pub(super) table: Arc<ServiceTable>,
    pub(super) policies: Arc<NetPolicies>,
    pub(super) sockets: Arc<SocketTable>,
    pub(super) gateway_ports: GatewayPorts,
    pub(super) local: Arc<LocalSockets>,
    pub(super) links: Links,
    pub(super) brokers: Arc<Brokers>,
    pub(super) relay: Relay,
    pub(super) host: Arc<Host>,
    /// The clients of UDP node ports.
    pub(super) udp_clients: Pool,
}

impl SocketRouter {
    /// Uses the tables, policies and relay runtime of `delivery`.
    pub(crate) fn new(
        topology: Arc<Topology>,
        delivery: &Arc<Delivery>,
        remote: Arc<dyn RemoteTransport>,
        gateway_ports: GatewayPorts,
        brokers: Arc<Brokers>,
        host: Arc<Host>,
    ) -> Self {
        let Delivery {
            sockets,
            table,
            policies,
            relay,
            ..
        } = &**delivery;
        let local = Arc::new(LocalSockets {
            sockets: sockets.clone(),
            delivery: delivery.clone(),
            flows: Arc::new(OpenFlows::new(policies.clone(), relay.clone())),
            replies: ReplyPaths::default(),
            relay: relay.clone(),
        });
        Self {
            links: Links::new(remote, local.clone(), topology.clone()),
            topology,
            table: table.clone(),
            policies: policies.clone(),
            sockets: sockets.clone(),
            gateway_ports,
            local,
            brokers,
            host,
            udp_clients: Pool::new(super::node_port::CLIENTS_MAX),
            relay: relay.clone(),
        }
    }

    /// Relays a connection of the node itself to a port of a pod.
    pub(crate) async fn serve_port(
        &self,
        to: SocketAddr,
        io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) {
        self.local.serve_port(to, io).await;
    }

    /// Serves a link that another node has opened.
    pub(crate) async fn serve_link(&self, wire: Box<dyn Wire>) {
        self.links.serve(wire).await;
    }

    /// Closes the link to a node.
    pub(crate) fn close_link(&self, node: &str) {
        self.links.close(node);
    }
}

#[cfg(test)]
impl SocketRouter {
    /// A router without pods. It has 8 descriptors.
    pub(super) fn for_tests() -> Self {
        use crate::{body::Body, handler::Undelivered, topology::PodNetConfig, traffic::Observer};

        struct Silent;

        #[async_trait::async_trait]
        impl RemoteTransport for Silent {
            async fn send(
                &self,
                _: &str,
                _: SocketAddr,
                _: http::Request<Body>,
            ) -> Result<http::Response<Body>, Undelivered> {
                std::future::pending().await
            }
        }

        let topology = Arc::new(Topology::new(PodNetConfig {
            node_name: "n1".into(),
            cluster_cidr: "10.128.0.0/9".parse().unwrap(),
            service_cidr: "10.96.0.0/16".parse().unwrap(),
        }));
        let delivery = Arc::new(Delivery {
            handlers: Default::default(),
            sockets: Arc::default(),
            table: Arc::new(ServiceTable::new("n1")),
            policies: Arc::default(),
            observer: Arc::new(Observer::new("n1")),
            relay: Relay::current(),
            migration: Default::default(),
        });
        let brokers = Arc::new(Brokers {
            topology: topology.clone(),
            delivery: delivery.clone(),
            ingress: Default::default(),
        });
        Self::new(
            topology,
            &delivery,
            Arc::new(Silent),
            GatewayPorts::default(),
            brokers,
            Arc::new(Host::new(8)),
        )
    }
}
