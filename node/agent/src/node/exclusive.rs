//! Keeps two agents from running as one node, as they would after a data directory was copied.
//!
//! The Node's status has the address of the agent that wrote it last. An agent that finds another address there replaces
//! it only if that agent is gone: it does not complete a TLS handshake as this node, and does not renew the Lease.

use super::{LEASE_EVERY, LEASE_NAMESPACE, LocalNode, retry};
use crate::config::AgentConfig;
use euston_client::Api;
use euston_heartbeat::agent_address;
use euston_tls::Trust;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node as ApiNode;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep};

/// An agent that runs renews the Lease within this time.
const OBSERVE: Duration = LEASE_EVERY.saturating_add(Duration::from_secs(2));
const POLL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, PartialEq)]
enum Verdict {
    /// No server has responded yet, or another agent is being observed.
    Pending,
    Sole,
    /// The agent at this address runs as the node.
    Duplicate(SocketAddr),
}

/// Whether this agent is its node's only one.
pub(crate) struct Exclusivity {
    verdict: watch::Sender<Verdict>,
    /// Held for each renewal of the Lease, and while another agent's renewals are observed.
    pub(super) lease: Mutex<()>,
}

impl Exclusivity {
    pub(crate) fn new(config: &AgentConfig) -> Self {
        Self {
            verdict: watch::Sender::new(match config.exclusive {
                true => Verdict::Pending,
                false => Verdict::Sole,
            }),
            lease: Mutex::default(),
        }
    }

    pub(crate) fn is_sole(&self) -> bool {
        *self.verdict.borrow() == Verdict::Sole
    }

    /// Completes when this agent is known to be the only one.
    pub(crate) async fn sole(&self) {
        let mut verdict = self.verdict.subscribe();
        // The sender is in `self`.
        let _ = verdict.wait_for(|verdict| *verdict == Verdict::Sole).await;
    }

    /// Completes with the address of another agent that runs as this node.
    pub(crate) async fn duplicate(&self) -> SocketAddr {
        let mut verdict = self.verdict.subscribe();
        loop {
            if let Verdict::Duplicate(other) = *verdict.borrow_and_update() {
                return other;
            }
            // The sender is in `self`.
            let _ = verdict.changed().await;
        }
    }
}

/// Completes if this agent may write its Node. Otherwise reports the duplicate, and never completes.
pub(super) async fn confirm(node: &LocalNode) {
    if !node.config.exclusive {
        return;
    }
    let verdict = &node.exclusivity.verdict;
    if let Some(other) = Box::pin(running_elsewhere(node)).await {
        verdict.send_replace(Verdict::Duplicate(other));
        return std::future::pending().await;
    }
    verdict.send_replace(Verdict::Sole);
}

/// The address in the Node's status, unless it is this agent's. A cloud controller may list several.
pub(crate) fn other_address(config: &AgentConfig, stored: &ApiNode) -> Option<SocketAddr> {
    let recorded = agent_address(stored).filter(|_| config.exclusive)?;
    let mut listed = stored.status.as_ref()?.addresses.iter().flatten();
    let is_listed = listed.any(|one| one.address.parse() == Ok(config.address));
    (!is_listed || recorded.port() != config.port).then_some(recorded)
}

async fn running_elsewhere(node: &LocalNode) -> Option<SocketAddr> {
    let (name, client) = (&node.config.node_name, &node.config.client);
    let nodes: Api<ApiNode> = Api::all(client.clone());
    let read_node = || retry("read the node", || nodes.get_opt(name));
    let other = other_address(&node.config, &read_node().await?)?;
    let peer = euston_tls::identify(other, &Trust::latest(&node.config.ca_pem)).await;
    if peer.is_some_and(|peer| peer.common_name.strip_prefix("system:node:") == Some(name)) {
        return Some(other);
    }
    // A firewall may be between the two.
    let _paused = node.exclusivity.lease.lock().await;
    let leases: Api<Lease> = Api::namespaced(client.clone(), LEASE_NAMESPACE);
    let renewed = || async {
        let lease = retry("read the node's lease", || leases.get_opt(name)).await;
        lease?.spec?.renew_time
    };
    let (before, deadline) = (renewed().await, Instant::now() + OBSERVE);
    while Instant::now() < deadline && is_ready(&read_node().await?) {
        sleep(POLL).await;
        if renewed().await.is_some_and(|now| Some(now) != before) {
            return Some(other);
        }
    }
    None
}

fn is_ready(node: &ApiNode) -> bool {
    let statuses = node.status.iter();
    let mut conditions = statuses.flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|one| one.type_ == "Ready" && one.status == "True")
}
