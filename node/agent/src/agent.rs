//! The handle of a running agent, and its stop.

use crate::manager::Manager;
use crate::network::sync::NetworkSync;
use crate::node::{self, LocalNode};
use crate::server::Stops;
use crate::shutdown;
use crate::worker::WorkerContext;
use euston_network::NodePorts;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};

/// A running agent.
pub struct Agent {
    pub(crate) node: Arc<LocalNode>,
    pub(crate) workers: Arc<WorkerContext>,
    pub(crate) manager: Manager,
    pub(crate) node_ports: NodePorts,
    pub(crate) network_sync: NetworkSync,
    pub(crate) databases: euston_data_node::Manager,
    pub(crate) _abort_databases: DropGuard,
    pub(crate) events: Arc<euston_events_node::Events>,
    /// Cancels the parts that outlive the pods at shutdown.
    pub(crate) feeds: CancellationToken,
    pub(crate) stops: Stops,
    pub(crate) api_stopped: CancellationToken,
    pub(crate) resumed: CancellationToken,
    pub(crate) tasks: JoinSet<()>,
    pub(crate) address: SocketAddr,
}

impl Agent {
    /// Where the node's API listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The ports on which Ingresses are served: without TLS, and with it.
    pub fn ingress_ports(&self) -> (Option<u16>, Option<u16>) {
        self.network_sync.ports()
    }

    /// Waits until the node has tried to listen on a Service's TCP node port.
    ///
    /// # Errors
    /// When it could not. It keeps trying.
    pub async fn node_port_listening(&self, at: SocketAddr) -> std::io::Result<()> {
        self.node_ports.listening(at).await
    }

    /// Completes when no other agent was found to run as this node. Immediately without [`AgentConfig::exclusive`].
    pub async fn confirmed(&self) {
        self.node.exclusivity.sole().await;
    }

    /// Completes with the address of another agent that runs as this node. The Node and its pods are that agent's, so
    /// the process must exit without [`Self::drain`] and [`Self::shutdown`].
    pub async fn duplicate(&self) -> SocketAddr {
        self.node.exclusivity.duplicate().await
    }

    /// Announces the stop, takes the pods out of the endpoints and waits until traffic has moved to other nodes. Call it
    /// before [`Self::shutdown`] if the rest of the cluster keeps running.
    pub async fn drain(&self) {
        self.events.stop_deliveries();
        // The checkpoint must show the pods as they will be after the next start: ready, unless they are to terminate.
        let save = async {
            if self.node.config.shutdown_grace.is_zero() {
                self.workers.checkpoint.close().await;
            }
        };
        tokio::join!(save, node::announce_stop(&self.node));
        Box::pin(shutdown::withdraw(
            &self.workers.net,
            &self.node.heartbeat,
            &self.manager,
        ))
        .await;
    }

    /// Marks the node not Ready. With [`AgentConfig::shutdown_grace`], terminates the pods
    /// permanently. Otherwise stops their containers and leaves the pods in the API, so that they
    /// run again when the agent restarts. Whatever still runs after the grace period and `timeout`
    /// is dropped.
    pub async fn shutdown(mut self, timeout: Duration) {
        self.events.stop_deliveries();
        node::announce_stop(&self.node).await;
        shutdown::end_pods(&self.node.config, &self.workers.statuses, &self.manager).await;
        self.workers.checkpoint.close().await;
        let orderly = async {
            self.node.shutdown.cancel();
            self.stops.request_links.cancel();
            self.manager.tasks.close();
            self.manager.tasks.wait().await;
            self.databases.stop().await;
            self.workers.launcher.succession.flushed().await;
            self.stops.socket_links.cancel();
            self.feeds.cancel();
            let gateway = self.network_sync.gateway.shutdown(timeout);
            self.manager.links.close();
            let links = self.manager.links.wait();
            tokio::join!(gateway, self.node_ports.shutdown(timeout), links);
            while self.tasks.join_next().await.is_some() {}
        };
        if tokio::time::timeout(timeout, orderly).await.is_err() {
            tracing::warn!(
                ?timeout,
                "the agent did not shut down in time; cancelling its remaining tasks"
            );
        }
        self.stops.socket_links.cancel();
        self.feeds.cancel();
    }
}
