//! Keeps the endpoints of the service table current.
//!
//! During an outage of the control plane nothing updates the EndpointSlices, so an offline node corrects them itself. It
//! probes the nodes that have endpoints, and leaves out those that do not respond: the machines whose loss cost the quorum
//! usually ran pods too. And a node that comes back runs its pods but cannot report them ready, so a slice without a ready
//! endpoint uses its endpoints on nodes that were down.

use super::services::is_down;
use crate::heartbeat::Offline;
use crate::informers::Informers;
use crate::network::transport::Transport;
use ahash::{AHashMap, AHashSet};
use euston_client::{Informer, ObjectKey};
use euston_heartbeat::{ProbeResult, agent_address, knock};
use euston_network::PodNet;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Node as ApiNode;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

/// An offline node probes this many peers per [`PROBE_EVERY`], in turn. Every node does so, which bounds the load on each.
const PROBES_AT_ONCE: usize = 32;
const PROBE_EVERY: Duration = Duration::from_secs(1);
/// Consecutive probes without a response after which a peer is unreachable. One may be a lost packet.
const FAILURES: u8 = 2;

/// What an offline node knows of the node of an endpoint.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Peer {
    Up,
    /// It had stopped or was lost before the outage, and may be back.
    WasDown,
    Unreachable,
}

struct Endpoints {
    node_name: String,
    net: Arc<PodNet>,
    offline: Offline,
    transport: Arc<Transport>,
    slices: Informer<EndpointSlice>,
    nodes: Informer<ApiNode>,
    /// Consecutive failed probes by node, up to [`FAILURES`]. Locked while a slice is read and applied, so that an older
    /// version never replaces a newer one.
    failures: Mutex<AHashMap<String, u8>>,
}

/// Applies every change of a slice. The returned task makes the corrections while the node is offline.
pub(crate) fn follow(
    node_name: String,
    net: Arc<PodNet>,
    offline: Offline,
    transport: Arc<Transport>,
    informers: &Informers,
    shutdown: CancellationToken,
) -> impl Future<Output = ()> + use<> {
    let endpoints = Arc::new(Endpoints {
        node_name,
        net,
        offline,
        transport,
        slices: informers.slices.clone(),
        nodes: informers.nodes.clone(),
        failures: Mutex::default(),
    });
    informers.slices.on_change({
        let endpoints = endpoints.clone();
        move |delta| {
            if let Some(slice) = delta.latest() {
                endpoints.apply(&ObjectKey::of(&slice.metadata));
            }
        }
    });
    async move {
        let outages = endpoints.follow_outages();
        shutdown.run_until_cancelled(outages).await;
    }
}

impl Endpoints {
    fn apply(&self, key: &ObjectKey) {
        let (failures, table) = (self.failures.lock(), self.net.table());
        let Some(slice) = self.slices.get_key(key) else {
            return table.remove_slice(&key.namespace, &key.name);
        };
        if !self.offline.now() {
            return table.apply_slice(&slice);
        }
        let peer = |name: &str| match self.was_down(name) {
            _ if failures.get(name) == Some(&FAILURES) => Peer::Unreachable,
            true => Peer::WasDown,
            false => Peer::Up,
        };
        table.apply_slice(&corrected(&slice, peer));
    }

    fn apply_all(&self) {
        for slice in self.slices.list() {
            self.apply(&ObjectKey::of(&slice.metadata));
        }
    }

    fn was_down(&self, name: &str) -> bool {
        self.nodes.get("", name).is_some_and(|node| is_down(&node))
    }

    async fn follow_outages(&self) {
        let mut offline = self.offline.clone();
        loop {
            offline.wait().await;
            self.apply_all();
            tokio::select! {
                () = self.probe_peers() => {}
                _ = offline.0.wait_for(|offline| !offline) => {}
            }
            let probed = std::mem::take(&mut *self.failures.lock());
            for name in probed.keys() {
                self.net.set_lost(name, self.was_down(name));
            }
            self.apply_all();
        }
    }

    /// The other nodes that have endpoints.
    fn peers(&self) -> Vec<String> {
        let slices = self.slices.list();
        let endpoints = slices
            .iter()
            .flat_map(|slice| slice.endpoints.iter().flatten());
        let mut names: AHashSet<_> = endpoints.filter_map(|one| one.node_name.as_ref()).collect();
        names.remove(&self.node_name);
        names.into_iter().cloned().collect()
    }

    /// Never returns.
    async fn probe_peers(&self) {
        let mut remaining = Vec::new();
        loop {
            let next = Instant::now() + PROBE_EVERY;
            if remaining.is_empty() {
                remaining = self.peers();
            }
            let batch = remaining.split_off(remaining.len().saturating_sub(PROBES_AT_ONCE));
            let changed = join_all(batch.into_iter().map(|name| self.probe(name))).await;
            if changed.contains(&true) {
                self.apply_all();
            }
            sleep_until(next).await;
        }
    }

    /// Returns whether the peer has become reachable or unreachable.
    async fn probe(&self, name: String) -> bool {
        let Some(agent) = self
            .nodes
            .get("", &name)
            .and_then(|node| agent_address(&node))
        else {
            return false;
        };
        // A refused connection costs a request nothing: it is retried elsewhere.
        let responds = knock(agent).await != ProbeResult::Unanswered;
        let (was, is) = {
            let mut failures = self.failures.lock();
            let count = failures.entry(name.clone()).or_default();
            let was = *count == FAILURES;
            *count = if responds {
                0
            } else {
                FAILURES.min(*count + 1)
            };
            (was, *count == FAILURES)
        };
        self.net.set_lost(&name, is);
        if is && !was {
            tracing::warn!(
                node = name,
                "a peer is unreachable; its endpoints are not used"
            );
            self.transport.lost(&name);
            self.net.cut_off(&name);
        }
        was != is
    }
}

/// The slice as an offline node uses it.
fn corrected(slice: &EndpointSlice, peer: impl Fn(&str) -> Peer) -> EndpointSlice {
    let peer_of = |endpoint: &Endpoint| endpoint.node_name.as_deref().map_or(Peer::Up, &peer);
    let is_ready = |one: &Endpoint| one.conditions.as_ref().and_then(|c| c.ready) != Some(false);
    let mut slice = slice.clone();
    let endpoints = slice.endpoints.get_or_insert_default();
    endpoints.retain(|endpoint| peer_of(endpoint) != Peer::Unreachable);
    if !endpoints.iter().any(is_ready) {
        for endpoint in endpoints
            .iter_mut()
            .filter(|one| peer_of(one) == Peer::WasDown)
        {
            let conditions = endpoint.conditions.get_or_insert_default();
            if conditions.terminating != Some(true) {
                (conditions.ready, conditions.serving) = (Some(true), Some(true));
            }
        }
    }
    slice
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn unreachable_nodes_are_left_out_and_down_nodes_are_a_last_resort() {
        let endpoint = |node: &str, ready: bool, terminating: bool| json!({"addresses": ["240.0.0.2"], "nodeName": node, "conditions": {"ready": ready, "terminating": terminating}});
        let peer = |name: &str| match name {
            "down" => Peer::WasDown,
            "off" => Peer::Unreachable,
            _ => Peer::Up,
        };
        let ready = |endpoints: Value| -> Vec<String> {
            let slice = json!({"addressType": "IPv4", "endpoints": endpoints});
            let slice = corrected(&serde_json::from_value(slice).unwrap(), peer);
            let all = slice.endpoints.unwrap().into_iter();
            let ready = all.filter(|one| one.conditions.as_ref().unwrap().ready == Some(true));
            ready.map(|one| one.node_name.unwrap()).collect()
        };
        let (stopped, deleted) = (
            endpoint("down", false, false),
            endpoint("down", false, true),
        );
        let (healthy, failing) = (endpoint("up", true, false), endpoint("up", false, false));
        let off = endpoint("off", true, false);
        assert_eq!(ready(json!([stopped, healthy, off])), ["up"]);
        assert_eq!(ready(json!([stopped, failing, deleted, off])), ["down"]);
    }
}
