//! Connects the node's end of the event link to the agent's state.

use crate::informers::Informers;
use euston_events_node::{Events, Links, Node};
use euston_interfaces::policy::{Capabilities, Policy};
use euston_network::PodNet;
use euston_runtime::CapabilityPolicies;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::task::JoinSet;

/// It holds no informer, because their handlers own the pod network.
struct NodeState {
    is_synced: AtomicBool,
    capabilities: Arc<CapabilityPolicies>,
}

impl Node for NodeState {
    fn is_synced(&self) -> bool {
        self.is_synced.load(Ordering::Acquire)
    }

    fn denied(&self, namespace: &str) -> Option<Capabilities> {
        self.capabilities.get(namespace).map(Policy::denied)
    }
}

/// Starts to serve the Brokers' address. Deliveries are postponed until the informers have listed their objects.
pub(crate) fn start(
    net: Arc<PodNet>,
    links: Links,
    capabilities: Arc<CapabilityPolicies>,
    informers: Informers,
    tasks: &mut JoinSet<()>,
) -> Arc<Events> {
    let state = Arc::new(NodeState {
        is_synced: AtomicBool::new(false),
        capabilities,
    });
    let events = Arc::new(Events::new(net, links, state.clone()));
    tasks.spawn(async move {
        let is_synced = informers.nodes.synced().await
            && informers.services.synced().await
            && informers.slices.synced().await
            && informers.policies.synced().await;
        state.is_synced.store(is_synced, Ordering::Release);
    });
    events
}
