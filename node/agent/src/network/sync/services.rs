//! Applies changes of Services and nodes to the pod network.

use crate::addresses::PodAddresses;
use crate::config::AgentConfig;
use crate::health::Health;
use crate::heartbeat::HeartbeatClient;
use crate::informers::Informers;
use crate::network::transport::Transport;
use crate::node::extended::allocatable_patch;
use euston_api::labels::TOPOLOGY_ZONE;
use euston_heartbeat::{ProbeResult, agent_address, announced_stop, knock};
use euston_network::{NodePortEvent, PodNet, ServiceTable};
use k8s_openapi::api::core::v1::Node as ApiNode;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

/// What a change of a Node updates.
pub(crate) struct NodeSync {
    pub(crate) config: Arc<AgentConfig>,
    pub(crate) net: Arc<PodNet>,
    pub(crate) transport: Arc<Transport>,
    pub(crate) addresses: Arc<PodAddresses>,
    pub(crate) heartbeat: Arc<HeartbeatClient>,
    pub(crate) health: watch::Sender<Health>,
}

/// The handler runs on the informer's task and only touches tables in memory.
pub(crate) fn follow_services(table: Arc<ServiceTable>, informers: &Informers) {
    informers
        .services
        .on_change(move |delta| match (delta.new, delta.old) {
            (Some(service), _) => table.apply_service(service),
            (None, Some(old)) => {
                if let (Some(namespace), Some(name)) = (&old.metadata.namespace, &old.metadata.name)
                {
                    table.remove_service(namespace, name);
                }
            }
            (None, None) => {}
        });
}

/// The handler runs on the informer's task and only touches tables in memory.
pub(crate) fn follow_nodes(sync: NodeSync, informers: &Informers) {
    let transport = sync.transport.clone();
    informers.nodes.on_change(move |delta| {
        let Some(name) = delta
            .latest()
            .and_then(|node| node.metadata.name.as_deref())
        else {
            return;
        };
        match delta.new {
            Some(node) => {
                if name == sync.config.node_name {
                    sync.addresses.take_range(node);
                    let labels = node.metadata.labels.as_ref();
                    let zone = labels.and_then(|labels| labels.get(TOPOLOGY_ZONE));
                    sync.net.table().set_zone(zone.map(String::as_str));
                    if sync.heartbeat.is_on() && is_given_up(node)
                        || allocatable_patch(node).is_some()
                        || crate::node::exclusive::other_address(&sync.config, node).is_some()
                    {
                        // Makes the agent write the status again.
                        sync.health.send_modify(|_| {});
                    }
                }
                sync.net.set_lost(name, is_down(node));
                let range = node.spec.as_ref().and_then(|spec| spec.pod_cidr.as_deref());
                if let Some(Ok(range)) = range.map(str::parse) {
                    sync.net.set_node(name, range);
                }
                let agent = agent_address(node);
                let before = delta.old.and_then(|old| agent_address(old));
                if before != agent {
                    transport.set(name, agent.map(|agent| agent.to_string()));
                }
                // A node that the servers have lost may still be reachable from this one.
                if let Some(agent) = agent
                    && is_given_up(node)
                    && !delta.old.is_some_and(|old| is_given_up(old))
                {
                    let (transport, net) = (transport.clone(), sync.net.clone());
                    let name = name.to_owned();
                    tokio::spawn(async move {
                        if knock(agent).await != ProbeResult::Opened {
                            transport.lost(&name);
                            net.cut_off(&name);
                        }
                    });
                }
            }
            None => {
                if name == sync.config.node_name {
                    tracing::warn!("this node was deleted, so its pods are removed; stop the agent, or it registers again within 5 minutes");
                }
                sync.net.remove_node(name);
                sync.net.set_lost(name, false);
                transport.set(name, None);
            }
        }
    });
}

/// Whether the servers have marked the node as lost. A live node corrects that by writing its
/// status.
fn is_given_up(node: &ApiNode) -> bool {
    let conditions = node.status.as_ref().and_then(|s| s.conditions.as_ref());
    let mut conditions = conditions.into_iter().flatten();
    conditions.any(|c| c.type_ == "Ready" && c.status == "Unknown")
}

/// Whether the node was lost or had stopped, as far as the API knows.
pub(super) fn is_down(node: &ApiNode) -> bool {
    is_given_up(node) || announced_stop(node)
}

/// Reports node ports that cannot be opened.
pub(crate) async fn report_listeners(
    mut events: mpsc::Receiver<NodePortEvent>,
    shutdown: CancellationToken,
) {
    loop {
        let event = tokio::select! {
            event = events.recv() => event,
            () = shutdown.cancelled() => return,
        };
        match event {
            None => return,
            Some(NodePortEvent::Opened(port)) => tracing::debug!(port, "node port open"),
            Some(NodePortEvent::Closed(port)) => tracing::debug!(port, "node port closed"),
            Some(NodePortEvent::Failed { port, why }) => {
                tracing::warn!(port, why, "cannot serve a node port; retrying");
            }
        }
    }
}
