//! The scheduler's view of a node: its properties and the resources in use.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use ahash::{HashMap, HashMapExt};
use euston_api::placement::HostPort;
use euston_client::ObjectKey;
use k8s_openapi::api::core::v1::{Node, Taint};

use crate::framework::Reason;
use crate::pod::PodInfo;
use crate::resources::Resources;

/// A taint with its precomputed rejection message.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeTaint {
    /// Key, value and effect.
    pub taint: Taint,
    /// "node(s) had untolerated taint {key: value}".
    pub reason: Reason,
}

/// The fields of a Node that matter for scheduling. Heartbeats do not change them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeFacts {
    /// The node's name.
    pub name: Arc<str>,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its taints.
    pub taints: Vec<NodeTaint>,
    /// Cordoned.
    pub unschedulable: bool,
    /// The resources available to pods.
    pub allocatable: Resources,
    /// Names of the images that it holds.
    pub images: HashSet<String>,
}

impl NodeFacts {
    /// Extracts the fields from a Node.
    pub fn new(node: &Node) -> Self {
        let spec = node.spec.as_ref();
        let status = node.status.as_ref();
        let taints = spec
            .and_then(|s| s.taints.as_ref())
            .into_iter()
            .flatten()
            .map(|taint| NodeTaint {
                reason: Reason::from(format!(
                    "node(s) had untolerated taint {{{}: {}}}",
                    taint.key,
                    taint.value.as_deref().unwrap_or("")
                )),
                // Drop the timestamp, so that it does not affect equality.
                taint: Taint {
                    time_added: None,
                    ..taint.clone()
                },
            })
            .collect();
        let allocatable = status.and_then(|s| s.allocatable.as_ref().or(s.capacity.as_ref()));
        Self {
            name: node.metadata.name.as_deref().unwrap_or_default().into(),
            labels: node.metadata.labels.clone().unwrap_or_default(),
            taints,
            unschedulable: spec.is_some_and(|s| s.unschedulable == Some(true)),
            allocatable: Resources::from_amounts(allocatable),
            images: status
                .and_then(|s| s.images.as_ref())
                .into_iter()
                .flatten()
                .flat_map(|i| i.names.iter().flatten().cloned())
                .collect(),
        }
    }
}

/// What the pods on a node use together.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// The sum of requests.
    pub requested: Resources,
    /// The sum of CPU requests in millicores, with a default for pods that request none.
    pub scored_cpu_milli: i64,
    /// The sum of memory requests in bytes, with a default for pods that request none.
    pub scored_memory: i64,
    /// Host ports in use.
    pub host_ports: Vec<HostPort>,
    /// The number of pods per owner UID.
    owners: HashMap<Arc<str>, u32>,
    pods: HashMap<ObjectKey, Arc<PodInfo>>,
}

impl Usage {
    /// How many pods of that owner are here.
    pub fn of_owner(&self, owner: &str) -> u32 {
        self.owners.get(owner).copied().unwrap_or(0)
    }

    /// The pods on the node, in no order.
    pub fn pods(&self) -> impl Iterator<Item = &Arc<PodInfo>> {
        self.pods.values()
    }

    /// Whether there is no pod.
    pub fn is_empty(&self) -> bool {
        self.pods.is_empty()
    }

    pub(crate) fn add(&mut self, pod: &Arc<PodInfo>) {
        if let Some(old) = self.pods.insert(pod.key.clone(), Arc::clone(pod)) {
            self.count(&old, -1);
        }
        self.count(pod, 1);
    }

    pub(crate) fn remove(&mut self, key: &ObjectKey) {
        if let Some(old) = self.pods.remove(key) {
            self.count(&old, -1);
        }
    }

    fn count(&mut self, pod: &PodInfo, sign: i64) {
        if sign > 0 {
            self.requested.add(&pod.requests);
            self.host_ports.extend(pod.host_ports.iter().cloned());
        } else {
            self.requested.subtract(&pod.requests);
            for port in &pod.host_ports {
                if let Some(at) = self.host_ports.iter().position(|p| p == port) {
                    self.host_ports.swap_remove(at);
                }
            }
        }
        self.scored_cpu_milli += sign * pod.scored_cpu_milli;
        self.scored_memory += sign * pod.scored_memory;
        if let Some(owner) = &pod.owner {
            if self.owners.is_empty() {
                self.owners = HashMap::with_capacity(1);
            }
            let count = self.owners.entry(Arc::clone(owner)).or_insert(0);
            *count = if sign > 0 {
                *count + 1
            } else {
                count.saturating_sub(1)
            };
            if *count == 0 {
                self.owners.remove(owner);
            }
        }
    }
}

/// A node and its pods.
#[derive(Clone, Debug)]
pub struct NodeInfo {
    /// The node's properties.
    pub facts: NodeFacts,
    /// The usage of its pods, including assumed ones.
    pub usage: Usage,
}

impl NodeInfo {
    /// Whether the node has one of the pod's images, or replicas that the pod should be spread away
    /// from. Only such nodes score differently from one workload to another.
    pub fn knows(&self, pod: &PodInfo) -> bool {
        let owner = pod.owner.as_ref().filter(|_| pod.is_spread_by_owner());
        owner.is_some_and(|owner| self.usage.of_owner(owner) > 0)
            || pod.images.iter().any(|i| self.facts.images.contains(i))
    }
}
