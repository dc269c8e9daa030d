//! The cluster's address ranges, and the node that each pod address belongs to.

use crate::cidr::Cidr;
use ahash::AHashSet;
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;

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

/// The nodes of the cluster, as seen from this one.
pub(crate) struct Topology {
    config: PodNetConfig,
    /// Pod ranges of all nodes, by their first address.
    nodes: ArcSwap<imbl::OrdMap<IpAddr, (Cidr, Arc<str>)>>,
    /// Nodes whose heartbeats do not reach the servers.
    lost: Mutex<AHashSet<Box<str>>>,
    /// Serializes changes to `nodes`. Requests never take it.
    writer: Mutex<()>,
}

impl Topology {
    pub(crate) fn new(config: PodNetConfig) -> Self {
        Self {
            config,
            nodes: ArcSwap::default(),
            lost: Mutex::default(),
            writer: Mutex::default(),
        }
    }

    /// Records a node's pod address range.
    pub(crate) fn set_node(&self, name: &str, range: Cidr) {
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
    pub(crate) fn remove_node(&self, name: &str) {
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
    pub(crate) fn set_lost(&self, name: &str, is_lost: bool) {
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

    /// The first or second address of the cluster's range. No pod gets either.
    pub(crate) fn reserved_address(&self, offset: u64) -> IpAddr {
        let range = self.config.cluster_cidr;
        range.nth(offset).unwrap_or(range.base())
    }

    /// Whether an address is in the Service range.
    pub(crate) fn is_service(&self, ip: IpAddr) -> bool {
        self.config.service_cidr.contains(ip)
    }
}
