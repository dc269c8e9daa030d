//! What a Node shows, and the patches that the cloud controller makes to it. Pure.
//!
//! Follows <https://kubernetes.io/docs/concepts/architecture/cloud-controller/#node-controller>.

use std::collections::BTreeMap;
use std::sync::Arc;

use euston_api::labels::HOSTNAME;
use euston_api::labels::{TAINT_NOT_READY, TOPOLOGY_REGION, TOPOLOGY_ZONE};
use k8s_openapi::api::core::v1::{Node, NodeAddress, PersistentVolume, Taint};
use serde_json::{Value, json};

use crate::pool::{INSTANCE_TYPE_LABEL, Machine, NodePool, Phase};
use crate::provider::Instance;

/// Keeps pods off a node until a cloud controller has initialised it.
pub const TAINT_UNINITIALIZED: &str = "node.cloudprovider.kubernetes.io/uninitialized";
/// Marks a cordon as the autoscaler's.
pub(crate) const TAINT_DRAINING: &str = "cloud.euston.dev/draining";
/// Makes the scheduler prefer other nodes.
pub(crate) const TAINT_SATURATED: &str = "cloud.euston.dev/saturated";
/// Marks a node as initialised by this controller, and so as one whose instance must be listed.
const INITIALIZED: &str = "cloud.euston.dev/initialized";

/// All Nodes, by name.
pub(crate) type Nodes = BTreeMap<String, Arc<Node>>;

/// The names of the nodes that have a volume's data.
pub(crate) fn holding(volume: &PersistentVolume) -> impl Iterator<Item = &str> {
    let spec = volume.spec.as_ref();
    let affinity = spec.and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    let terms = affinity
        .into_iter()
        .flat_map(|selector| &selector.node_selector_terms);
    let requirements = terms.flat_map(|term| {
        let both = term.match_expressions.iter().chain(&term.match_fields);
        both.flatten()
    });
    let named = requirements.filter(|one| {
        one.operator == "In" && [HOSTNAME, "metadata.name"].contains(&one.key.as_str())
    });
    let nodes = named.flat_map(|one| one.values.iter().flatten().map(String::as_str));
    nodes.chain(euston_api::volumes::local_path_node(volume))
}

pub(crate) fn is_ready(node: &Node) -> bool {
    ready_since(node).is_some_and(|(ready, _)| ready)
}

/// Whether the node is Ready, and since when that is so.
pub(crate) fn ready_since(node: &Node) -> Option<(bool, Option<jiff::Timestamp>)> {
    let mut conditions = node.status.as_ref()?.conditions.iter().flatten();
    let ready = conditions.find(|condition| condition.type_ == "Ready")?;
    Some((
        ready.status == "True",
        ready.last_transition_time.as_ref().map(|time| time.0),
    ))
}

/// Whether it is Ready, and has lost the taints that it registered with.
pub(crate) fn is_usable(node: &Node) -> bool {
    is_ready(node) && !has_taint(node, TAINT_UNINITIALIZED) && !has_taint(node, TAINT_NOT_READY)
}

pub(crate) fn is_cordoned(node: &Node) -> bool {
    node.spec
        .as_ref()
        .is_some_and(|spec| spec.unschedulable == Some(true))
}

pub(crate) fn has_taint(node: &Node, key: &str) -> bool {
    taints(node).iter().any(|taint| taint.key == key)
}

pub(crate) fn is_initialized(node: &Node) -> bool {
    node.metadata
        .annotations
        .as_ref()
        .is_some_and(|all| all.contains_key(INITIALIZED))
}

pub(crate) fn provider_id(node: &Node) -> Option<&str> {
    node.spec
        .as_ref()?
        .provider_id
        .as_deref()
        .filter(|id| !id.is_empty())
}

pub(crate) fn addresses(node: &Node) -> &[NodeAddress] {
    node.status
        .as_ref()
        .and_then(|status| status.addresses.as_deref())
        .unwrap_or_default()
}

pub(crate) fn internal_ip(addresses: &[NodeAddress]) -> Option<&str> {
    let found = addresses
        .iter()
        .find(|address| address.type_ == "InternalIP");
    found.map(|address| address.address.as_str())
}

fn taints(node: &Node) -> &[Taint] {
    node.spec
        .as_ref()
        .and_then(|spec| spec.taints.as_deref())
        .unwrap_or_default()
}

/// The instance of a node that belongs to no pool: by provider ID if it has one, and otherwise by name or address.
pub(crate) fn find_instance<'a>(node: &Node, instances: &[&'a Instance]) -> Option<&'a Instance> {
    let is_same = |instance: &Instance| match provider_id(node) {
        Some(id) => instance.provider_id == id,
        None => {
            let address = internal_ip(addresses(node));
            let same_address = address.is_some() && address == internal_ip(&instance.addresses);
            !instance.terminated
                && (node.metadata.name.as_ref() == Some(&instance.name) || same_address)
        }
    };
    instances.iter().copied().find(|instance| is_same(instance))
}

/// What is known about a node.
#[derive(Clone, Copy, Default)]
pub(crate) struct NodeState<'a> {
    pub(crate) machine: Option<(&'a NodePool, &'a Machine)>,
    pub(crate) instance: Option<&'a Instance>,
    pub(crate) saturated: bool,
}

/// The merge patch for the node's metadata and spec, if they need one.
pub(crate) fn patch(node: &Node, known: NodeState<'_>) -> Option<Value> {
    let (mut labels, mut wanted) = (BTreeMap::new(), taints(node).to_vec());
    let (mut spec, mut annotations) = (json!({}), json!({}));
    let phase = known.machine.map(|(_, machine)| machine.phase);
    if let Some(instance) = known.instance {
        let topology = [
            (TOPOLOGY_REGION, &instance.region),
            (TOPOLOGY_ZONE, &instance.zone),
            (INSTANCE_TYPE_LABEL, &instance.instance_type),
        ];
        labels.extend(
            topology
                .into_iter()
                .filter_map(|(key, value)| Some((key.to_owned(), value.clone()?))),
        );
    }
    // A pool's node gets pods only after its record says `Running`, so that the join timeout never deletes one that has pods.
    let id = match known.machine {
        Some((_, machine)) => machine
            .provider_id
            .as_ref()
            .filter(|_| machine.phase == Phase::Running),
        None => known.instance.map(|instance| &instance.provider_id),
    };
    let is_new = has_taint(node, TAINT_UNINITIALIZED) || !is_initialized(node);
    if let Some(id) = id.filter(|_| is_new) {
        annotations[INITIALIZED] = "true".into();
        if provider_id(node).is_none() {
            spec["providerID"] = id.as_str().into();
        }
        wanted.retain(|taint| taint.key != TAINT_UNINITIALIZED);
        if let Some((pool, _)) = known.machine {
            // The provider knows the zone and type better than the pool does.
            labels = pool.node_labels().into_iter().chain(labels).collect();
            wanted.retain(|old| {
                !pool
                    .spec
                    .taints
                    .iter()
                    .any(|new| (&new.key, &new.effect) == (&old.key, &old.effect))
            });
            wanted.extend(pool.spec.taints.iter().cloned());
        }
    }
    let draining = phase >= Some(Phase::Draining);
    if (draining && !is_cordoned(node)) || (!draining && has_taint(node, TAINT_DRAINING)) {
        spec["unschedulable"] = draining.into();
    }
    set_taint(&mut wanted, TAINT_DRAINING, "NoSchedule", draining);
    set_taint(
        &mut wanted,
        TAINT_SATURATED,
        "PreferNoSchedule",
        known.saturated,
    );
    if wanted != taints(node) {
        spec["taints"] = json!(wanted);
    }
    let current = node.metadata.labels.as_ref();
    labels.retain(|key, value| current.and_then(|all| all.get(key)) != Some(value));
    let unchanged = labels.is_empty() && spec == json!({}) && annotations == json!({});
    let metadata = json!({"resourceVersion": node.metadata.resource_version, "labels": labels, "annotations": annotations});
    (!unchanged).then(|| json!({"metadata": metadata, "spec": spec}))
}

fn set_taint(taints: &mut Vec<Taint>, key: &str, effect: &str, wanted: bool) {
    if !wanted {
        taints.retain(|taint| taint.key != key);
    } else if !taints.iter().any(|taint| taint.key == key) {
        taints.push(Taint {
            key: key.to_owned(),
            effect: effect.to_owned(),
            ..Taint::default()
        });
    }
}

/// The merge patch for the node's status, if it needs one. The agent's own addresses stay: its certificate names them.
pub(crate) fn status_patch(node: &Node, instance: &Instance) -> Option<Value> {
    let is_own =
        |address: &&NodeAddress| matches!(address.type_.as_str(), "InternalIP" | "Hostname");
    let mut wanted: Vec<&NodeAddress> = addresses(node).iter().filter(is_own).collect();
    wanted.extend(instance.addresses.iter().filter(|address| !is_own(address)));
    let metadata = json!({"resourceVersion": node.metadata.resource_version});
    let changed = !wanted.iter().copied().eq(addresses(node));
    changed.then(|| json!({"metadata": metadata, "status": {"addresses": wanted}}))
}
