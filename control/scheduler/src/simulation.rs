//! The scheduler's filters over a hypothetical cluster, for the node autoscaler.

use std::sync::Arc;

use ahash::HashMap;
use euston_client::Informer;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::Client;
use tokio_util::sync::CancellationToken;

use crate::cache::Cache;
use crate::cycle::Scheduler;
use crate::default_constraints::spread;
use crate::node::NodeInfo;
use crate::pod::{PodInfo, Situation, scheduler_of, situation};
use crate::preempt::Budget;
use crate::profile::Profile;
use crate::resize::settled;
use crate::storage::StorageInformers;
use crate::volumes::Demand;

/// Nodes and pods that the caller may change freely, and the filters of each profile.
pub struct Simulation {
    /// The hypothetical cluster.
    pub cache: Cache,
    schedulers: HashMap<String, Scheduler>,
}

impl Simulation {
    /// An empty cluster.
    pub fn new(profiles: &[Profile]) -> Self {
        let scheduler = |p: &Profile| (p.name().to_owned(), Scheduler::new(p.plugins(), 0));
        Self {
            cache: Cache::new(),
            schedulers: profiles.iter().map(scheduler).collect(),
        }
    }

    /// Whether the pod waits for one of the profiles to give it a node.
    pub fn is_pending(pod: &Pod, profiles: &[Profile]) -> bool {
        let is_ours = |name: &str| profiles.iter().any(|profile| profile.name() == name);
        situation(pod, is_ours) == Situation::Pending
    }

    /// The node whose resources the pod uses, if it is bound and has not terminated.
    pub fn node_of(pod: &Pod) -> Option<&str> {
        match situation(pod, |_| false) {
            Situation::Assigned(node) => Some(node),
            _ => None,
        }
    }

    /// Counts the pod on its node, if it has one.
    pub fn observe(&mut self, pod: &Pod) {
        if let Some(node) = Self::node_of(pod) {
            self.cache.set_pod(PodInfo::new(&settled(pod)), node);
        }
    }

    /// The pod as its profile would schedule it, with that profile's default spread constraints.
    pub fn to_schedule(&self, pod: &Pod) -> PodInfo {
        let name = pod.spec.as_ref().map(scheduler_of);
        let scheduler = name.and_then(|name| self.schedulers.get(name));
        let defaults = scheduler.map_or(&[][..], |scheduler| &scheduler.plugins.spread);
        PodInfo::new(&spread(settled(pod), defaults))
    }

    /// The first of `candidates`, which are positions in [`Cache::nodes`], that passes every filter.
    pub fn first_fit(
        &mut self,
        pod: &PodInfo,
        candidates: &mut dyn Iterator<Item = usize>,
    ) -> Option<usize> {
        let scheduler = self.schedulers.get_mut(&pod.scheduler)?;
        if nowhere(scheduler, pod).is_some() {
            return None;
        }
        self.cache.look_around(pod);
        let views = scheduler.views(pod, &self.cache);
        for at in candidates {
            let node = self.cache.nodes().get(at)?;
            if has_room(pod, node) && scheduler.objection(pod, node, &[], &views).is_none() {
                return Some(at);
            }
        }
        None
    }

    /// Why the node at this position does not suit the pod, in the words of `FailedScheduling`. `None` if it does.
    pub fn objection(&mut self, pod: &PodInfo, at: usize) -> Option<String> {
        let Some(scheduler) = self.schedulers.get_mut(&pod.scheduler) else {
            return Some(format!("there is no scheduler {:?}", pod.scheduler));
        };
        if let Some(why) = nowhere(scheduler, pod) {
            return Some(why);
        }
        self.cache.look_around(pod);
        let views = scheduler.views(pod, &self.cache);
        scheduler.objection(pod, self.cache.nodes().get(at)?, &[], &views)?;
        let reasons: Vec<&str> = scheduler.reasons.iter().map(|why| why.as_str()).collect();
        Some(reasons.join(", "))
    }
}

fn nowhere(scheduler: &Scheduler, pod: &PodInfo) -> Option<String> {
    let filters = scheduler.plugins.filters.iter();
    let why = filters
        .filter(|filter| filter.applies(pod))
        .find_map(|filter| filter.nowhere(pod));
    why.map(|why| why.to_string())
}

/// A cheap part of `NodeResourcesFit`, which rejects most nodes of a full cluster.
fn has_room(pod: &PodInfo, node: &NodeInfo) -> bool {
    let (used, has) = (&node.usage.requested, &node.facts.allocatable);
    let fits = |wanted: i64, used: i64, has: i64| wanted <= 0 || wanted <= has.saturating_sub(used);
    fits(pod.requests.cpu_milli, used.cpu_milli, has.cpu_milli)
        && fits(pod.requests.memory, used.memory, has.memory)
}

/// What the disruption budgets allow, according to their status.
pub fn budgets(all: &[Arc<PodDisruptionBudget>]) -> Vec<Budget> {
    crate::run::budgets(all)
}

/// Informers of claims, volumes and storage classes.
pub struct Volumes(StorageInformers);

impl Volumes {
    /// Starts them. `pods` are [`all_pods`](euston_client::pods::all_pods).
    pub fn start(client: &Client, pods: Informer<Pod>, shutdown: &CancellationToken) -> Self {
        Self(StorageInformers::start(client, pods, shutdown))
    }

    /// Waits for the first lists; `false` if the informers stopped before that.
    pub async fn synced(&self) -> bool {
        self.0.synced().await
    }

    /// What the pod's claims require of a node.
    pub fn demand(&self, pod: &PodInfo) -> Demand {
        Demand::of(pod, &self.0)
    }

    /// All PersistentVolumes.
    pub fn list(&self) -> Vec<Arc<PersistentVolume>> {
        self.0.volumes.list()
    }
}
