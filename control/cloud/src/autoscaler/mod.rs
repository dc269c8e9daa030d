//! The node autoscaler's plan: a pure function of the cluster's objects and the load of its nodes.
//!
//! - `up` packs pending pods onto existing and upcoming nodes, and adds the cheapest nodes for the rest.
//! - `relief` moves pods off saturated nodes, and adds nodes for them.
//! - `down` selects underused nodes, and `drain` decides which pods may be evicted, and when.
//! - `world` is the simulated cluster that they share, and `template` the node that a pool would add.

mod down;
mod drain;
mod relief;
mod template;
#[cfg(test)]
mod tests;
mod up;
mod world;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use euston_scheduler::volumes::Demand;
use euston_scheduler::{PodInfo, Profile};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use crate::load::Load;
use crate::notice::Notice;
use crate::pool::NodePool;
use world::World;

/// Returns what a pod's claims require of a node.
pub type Demands = Arc<dyn Fn(&PodInfo) -> Demand + Send + Sync>;

/// The objects that a plan is made from.
#[derive(Clone, Default)]
pub struct Snapshot {
    /// All Nodes, by name.
    pub nodes: BTreeMap<String, Arc<Node>>,
    /// All pods.
    pub pods: Vec<Arc<Pod>>,
    /// All namespaces, for pod affinity.
    pub namespaces: Vec<Arc<Namespace>>,
    /// All DaemonSets, whose pods use part of each new node.
    pub daemon_sets: Vec<Arc<DaemonSet>>,
    /// All disruption budgets.
    pub budgets: Vec<Arc<PodDisruptionBudget>>,
    /// All PersistentVolumes.
    pub volumes: Vec<Arc<PersistentVolume>>,
    /// `None` ignores claims.
    pub demands: Option<Demands>,
    /// The scheduler's profiles.
    pub profiles: Vec<Profile>,
}

/// What a plan needs besides a [`Snapshot`].
#[derive(Default)]
pub struct Input {
    pub(crate) pools: Vec<NodePool>,
    pub(crate) loads: HashMap<String, Load>,
    /// From the previous plan.
    pub(crate) underused_since: HashMap<String, Timestamp>,
    /// The machines that the cloud is about to end.
    pub(crate) interrupted: BTreeSet<String>,
    pub(crate) now: Timestamp,
}

impl Input {
    /// The input of a leader's first plan, which knows nothing of load.
    pub fn new(pools: Vec<NodePool>, now: Timestamp) -> Self {
        Self {
            pools,
            now,
            ..Self::default()
        }
    }
}

/// What to do.
#[derive(Debug, Default)]
pub struct Plan {
    /// How many machines to add to each pool.
    pub add: BTreeMap<String, usize>,
    /// Nodes to start draining.
    pub(crate) drain: Vec<String>,
    /// Draining nodes to return to service.
    pub(crate) keep: Vec<String>,
    /// Draining nodes that are empty.
    pub(crate) drained: Vec<String>,
    /// Pods to evict, from draining and saturated nodes.
    pub(crate) evict: Vec<Arc<Pod>>,
    /// Saturated nodes that pods are evicted from.
    pub(crate) relieved: Vec<String>,
    pub(crate) underused_since: HashMap<String, Timestamp>,
    pub(crate) notices: Vec<Notice>,
    /// How long the plan took. Set by its caller.
    pub(crate) took: Duration,
}

pub(crate) use drain::needs_eviction;

/// Decides.
pub fn plan(snapshot: &Snapshot, input: &Input) -> Plan {
    let mut world = World::new(snapshot, input);
    up::fill_minimum(&mut world);
    up::place_pending(&mut world);
    let relieving = relief::relieve(&mut world);
    down::drain_interrupted(&mut world);
    down::continue_drains(&mut world);
    down::consolidate(&mut world, relieving);
    world.plan
}
