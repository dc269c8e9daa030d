//! The NodePool kind. Its schema and validation are in `nodepool.json`.

use std::collections::BTreeMap;
use std::time::Duration;

use euston_api::labels;
use euston_api::time::whole_seconds;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Taint;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use k8s_openapi::{ClusterResourceScope, Metadata, Resource};
use serde::{Deserialize, Serialize};

/// The CustomResourceDefinition.
pub(crate) const DEFINITION: &str = include_str!("nodepool.json");
/// Keeps a pool until its machines are deleted.
pub(crate) const FINALIZER: &str = "cloud.euston.dev/machines";
/// On a Node: its pool.
pub(crate) const POOL_LABEL: &str = "cloud.euston.dev/pool";
pub(crate) const INSTANCE_TYPE_LABEL: &str = "node.kubernetes.io/instance-type";

const BACKOFF_FIRST: Duration = Duration::from_secs(10);
const BACKOFF_MAX: Duration = Duration::from_mins(10);
const BACKOFF_MESSAGE_CHARS_MAX: usize = 512;

/// A group of equal machines.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct NodePool {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: Spec,
    #[serde(default)]
    pub(crate) status: Status,
}

impl Resource for NodePool {
    const API_VERSION: &'static str = "cloud.euston.dev/v1";
    const GROUP: &'static str = "cloud.euston.dev";
    const KIND: &'static str = "NodePool";
    const VERSION: &'static str = "v1";
    const URL_PATH_SEGMENT: &'static str = "nodepools";
    type Scope = ClusterResourceScope;
}

impl Metadata for NodePool {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Spec {
    pub(crate) min_size: usize,
    pub(crate) max_size: usize,
    scale_down_delay: String,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) taints: Vec<Taint>,
    pub(crate) instance_type: Option<String>,
    capacity: BTreeMap<String, IntOrString>,
    pub(crate) hourly_price: Option<f64>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Status {
    observed_generation: i64,
    size: usize,
    ready: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    hourly_cost: Option<f64>,
    conditions: Vec<Condition>,
    pub(crate) machines: Vec<Machine>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) backoff: Option<Backoff>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) observed_node: Option<ObservedNode>,
}

/// The record of one machine. Its name is also that of its instance and its Node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Machine {
    pub(crate) name: String,
    pub(crate) phase: Phase,
    /// When it entered the phase.
    pub(crate) since: Timestamp,
    #[serde(rename = "providerID", skip_serializing_if = "Option::is_none")]
    pub(crate) provider_id: Option<String>,
}

/// A machine only moves forward, except from `Draining` back to `Running`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// The instance may or may not exist.
    Creating,
    /// The instance exists, and its node has not been Ready yet.
    Joining,
    Running,
    /// The node is cordoned, and its pods are evicted.
    Draining,
    Deleting,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Backoff {
    pub(crate) failures: u32,
    pub(crate) until: Timestamp,
    pub(crate) message: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ObservedNode {
    /// The pool's instance type at the time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) instance_type: Option<String>,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) allocatable: BTreeMap<String, Quantity>,
    /// The resources that the pool's capacity set at the time. They do not describe the machine.
    pub(crate) limited: Vec<String>,
}

impl Machine {
    pub(crate) fn enter(&mut self, phase: Phase, now: Timestamp) {
        (self.phase, self.since) = (phase, now);
    }
}

impl Spec {
    /// A value that the schema admits and that still does not parse is too large, and means never.
    pub(crate) fn scale_down_delay(&self) -> SignedDuration {
        euston_api::duration::parse(&self.scale_down_delay)
            .map_or(SignedDuration::MAX, SignedDuration::from_nanos)
    }

    pub(crate) fn capacity(&self) -> BTreeMap<String, Quantity> {
        let quantity = |amount: &IntOrString| match amount {
            IntOrString::Int(number) => Quantity(number.to_string()),
            IntOrString::String(text) => Quantity(text.clone()),
        };
        let amounts = self.capacity.iter();
        amounts
            .map(|(name, amount)| (name.clone(), quantity(amount)))
            .collect()
    }
}

impl NodePool {
    pub(crate) fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    pub(crate) fn has_finalizer(&self) -> bool {
        self.metadata
            .finalizers
            .iter()
            .flatten()
            .any(|one| one == FINALIZER)
    }

    /// Machines that are not on their way out.
    pub(crate) fn active(&self) -> usize {
        self.status
            .machines
            .iter()
            .filter(|machine| machine.phase <= Phase::Running)
            .count()
    }

    pub(crate) fn machine_mut(&mut self, name: &str) -> Option<&mut Machine> {
        self.status
            .machines
            .iter_mut()
            .find(|machine| machine.name == name)
    }

    pub(crate) fn backing_off(&self, now: Timestamp) -> Option<&Backoff> {
        self.status
            .backoff
            .as_ref()
            .filter(|backoff| now < backoff.until)
            // A later end was dated by a clock that has since been set back.
            .filter(|backoff| backoff.until.duration_since(now).unsigned_abs() <= 2 * BACKOFF_MAX)
    }

    /// Records a failed creation. The failures of one batch count once.
    pub(crate) fn back_off(&mut self, message: &str, now: Timestamp) {
        if self.backing_off(now).is_some() {
            return;
        }
        let before = self
            .status
            .backoff
            .as_ref()
            .map_or(0, |backoff| backoff.failures.min(16));
        let delay = euston_retry::exponential(BACKOFF_FIRST, BACKOFF_MAX, before);
        self.status.backoff = Some(Backoff {
            failures: before + 1,
            until: now.saturating_add(delay).unwrap_or(now),
            message: message.chars().take(BACKOFF_MESSAGE_CHARS_MAX).collect(),
        });
    }

    /// What the last node showed, unless the instance type has changed since.
    pub(crate) fn observed_node(&self) -> Option<&ObservedNode> {
        let observed = self.status.observed_node.as_ref();
        observed.filter(|node| node.instance_type == self.spec.instance_type)
    }

    /// The labels that the controller gives each node.
    pub(crate) fn node_labels(&self) -> BTreeMap<String, String> {
        let mut all = self.spec.labels.clone();
        all.insert(POOL_LABEL.to_owned(), self.name().to_owned());
        if let Some(instance_type) = &self.spec.instance_type {
            all.insert(INSTANCE_TYPE_LABEL.to_owned(), instance_type.clone());
        }
        all.remove(labels::HOSTNAME);
        all
    }

    /// Updates the fields of the status that only inform users. `ready` nodes accept pods.
    pub(crate) fn summarize(&mut self, ready: usize, now: Timestamp) {
        let size = self.status.machines.len();
        let is_in = |phases: [Phase; 2]| {
            self.status
                .machines
                .iter()
                .any(|m| phases.contains(&m.phase))
        };
        let (is_ready, reason, message) = match self.backing_off(now) {
            _ if self.is_deleted() => (false, "Deleting", ""),
            Some(backoff) => (false, "BackingOff", backoff.message.as_str()),
            None if is_in([Phase::Creating, Phase::Joining]) => {
                (ready >= self.spec.min_size, "ScalingUp", "")
            }
            None if ready < self.spec.min_size => (false, "NodesNotReady", ""),
            None if is_in([Phase::Draining, Phase::Deleting]) => (true, "ScalingDown", ""),
            None => (true, "Stable", ""),
        };
        let status = if is_ready { "True" } else { "False" };
        let unchanged = self
            .status
            .conditions
            .first()
            .filter(|old| old.status == status);
        let condition = Condition {
            type_: "Ready".to_owned(),
            status: status.to_owned(),
            reason: reason.to_owned(),
            message: message.to_owned(),
            observed_generation: self.metadata.generation,
            last_transition_time: unchanged.map_or_else(
                || whole_seconds(now),
                |old| old.last_transition_time.clone(),
            ),
        };
        let cost = |price: f64| (price * size as f64 * 1e6).round() / 1e6;
        self.status.conditions = vec![condition];
        self.status.observed_generation = self.metadata.generation.unwrap_or_default();
        self.status.hourly_cost = self.spec.hourly_price.map(cost);
        (self.status.size, self.status.ready) = (size, ready);
    }
}
