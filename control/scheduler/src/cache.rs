//! The cache of nodes and their pods. Updates are incremental, so the cost of an event does not
//! depend on the size of the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use ahash::{HashMap, HashMapExt};
use euston_client::ObjectKey;

use crate::framework::Events;
use crate::inter_pod::{InterPodConstraints, Namespaces};
use crate::journal::Journal;
use crate::locality::LocalityIndex;
use crate::node::{NodeFacts, NodeInfo, Usage};
use crate::pod::PodInfo;
use crate::topology_counts::{Query, TopologyCounts};

/// A pod on a node.
struct Placed {
    info: Arc<PodInfo>,
    node: Arc<str>,
    /// Scheduled here, but the binding has not been observed in the API yet.
    assumed: bool,
}

/// The scheduler's view of the cluster. It also serves as the snapshot for a scheduling cycle: one
/// task owns it and never awaits during a cycle, so no copy is needed.
#[derive(Default)]
pub struct Cache {
    nodes: Vec<NodeInfo>,
    by_name: HashMap<Arc<str>, usize>,
    /// Usage of pods on unknown or deleted nodes. It counts again if the node appears.
    homeless: HashMap<Arc<str>, Usage>,
    pods: HashMap<ObjectKey, Placed>,
    /// The number of placed pods at each priority.
    priorities: BTreeMap<i32, usize>,
    /// Preempting pods, by nominated node.
    nominated: HashMap<Arc<str>, Vec<Arc<PodInfo>>>,
    namespaces: Namespaces,
    census: TopologyCounts,
    familiar: LocalityIndex,
    journal: Journal,
}

impl Cache {
    /// Creates an empty cache.
    pub fn new() -> Self {
        Self::default()
    }

    /// All nodes. The order changes only when a node is removed.
    pub fn nodes(&self) -> &[NodeInfo] {
        &self.nodes
    }

    /// The index of a node in [`Cache::nodes`].
    pub fn position(&self, name: &str) -> Option<usize> {
        self.by_name.get(name).copied()
    }

    /// The keys of all placed pods.
    pub fn pods(&self) -> impl Iterator<Item = &ObjectKey> {
        self.pods.keys()
    }

    /// Adds or updates a node and returns the resulting events.
    pub fn set_node(&mut self, facts: NodeFacts) -> Events {
        let Some(&at) = self.by_name.get(&facts.name) else {
            let usage = self.homeless.remove(&facts.name).unwrap_or_default();
            self.by_name
                .insert(Arc::clone(&facts.name), self.nodes.len());
            self.journal.changed(self.nodes.len());
            self.familiar.images(&facts, true);
            self.others(!usage.is_empty());
            self.nodes.push(NodeInfo { facts, usage });
            return Events::NODE_ADDED;
        };
        let old = &self.nodes[at].facts;
        let mut changed = Events::NONE;
        if *old == facts {
            return changed;
        }
        self.journal.changed(at);
        if old.labels != facts.labels {
            changed = changed.and(Events::NODE_LABELS);
        }
        if old.taints != facts.taints || old.unschedulable != facts.unschedulable {
            changed = changed.and(Events::NODE_TAINTS);
        }
        if old.allocatable != facts.allocatable {
            changed = changed.and(Events::NODE_RESOURCES);
        }
        if old.images != facts.images {
            self.familiar.images(old, false);
            self.familiar.images(&facts, true);
        }
        self.nodes[at].facts = facts;
        let recounted = changed.intersects(Events::NODE_TAINTS) && self.census.heeds_taints();
        if changed.intersects(Events::NODE_LABELS) || recounted {
            self.others(!self.nodes[at].usage.is_empty());
        }
        changed
    }

    /// Invalidates the topology domains, and also the pod counts if the changed node has pods.
    fn others(&mut self, with_pods: bool) {
        if with_pods {
            self.census.forget();
        } else {
            self.census.forget_domains();
        }
    }

    /// Sets the labels of a namespace. `None` removes the namespace.
    pub fn set_namespace(&mut self, name: &str, labels: Option<BTreeMap<String, String>>) {
        if self.namespaces.get(name) == labels.as_ref() {
            return;
        }
        match labels {
            Some(labels) => self.namespaces.insert(name.into(), labels),
            None => self.namespaces.remove(name),
        };
        self.census.forget();
        // Namespace selectors may now match different pods on any node.
        self.journal.renumbered();
    }

    /// The labels of all namespaces, by name.
    pub(crate) fn namespaces(&self) -> &Namespaces {
        &self.namespaces
    }

    /// Computes any missing topology counts needed to schedule `pod`.
    pub(crate) fn look_around(&mut self, pod: &PodInfo) {
        let (nodes, by_name, pods) = (&self.nodes, &self.by_name, &self.pods);
        let placed = || {
            pods.values().filter_map(|placed| {
                let at = by_name.get(&placed.node)?;
                Some((&*placed.info, &nodes[*at].facts))
            })
        };
        let queries = queries(&pod.company);
        self.census.prepare(queries, &self.namespaces, placed);
        let nodes = || nodes.iter().map(|node| &node.facts);
        for spread in &pod.company.spread {
            let (label, among) = (&spread.term.domain, spread.among.as_ref());
            self.census.know_domains(label, among, nodes());
        }
        let own = pod.company.terms().map(|term| &term.domain);
        let others = self.census.about(pod, &self.namespaces);
        let others = others.map(|(_, term, _)| &term.domain);
        let mut labels: Vec<Arc<str>> = own.chain(others).cloned().collect();
        labels.sort_unstable();
        labels.dedup();
        for label in &labels {
            self.census.know_domains(label, None, nodes());
        }
    }

    /// The counts prepared by [`look_around`](Self::look_around).
    pub(crate) fn census(&self) -> &TopologyCounts {
        &self.census
    }

    /// The log of recently changed nodes.
    pub(crate) fn journal(&self) -> &Journal {
        &self.journal
    }

    /// The indexes of all nodes that [have](NodeInfo::knows) pods or images of the pod's workload.
    /// May include other nodes and duplicates.
    pub(crate) fn familiar_to<'a>(&'a self, pod: &'a PodInfo) -> impl Iterator<Item = usize> + 'a {
        let nodes = self.familiar.to(pod);
        nodes.filter_map(move |name| self.position(name))
    }

    /// Whether any pod has a nominated node.
    pub(crate) fn has_nominations(&self) -> bool {
        !self.nominated.is_empty()
    }

    /// The lowest priority of any pod on a node.
    pub(crate) fn lowest_priority(&self) -> Option<i32> {
        self.priorities.first_key_value().map(|(lowest, _)| *lowest)
    }

    /// Reserves room for a pod on a node against lower-priority pods, until the pod is placed or
    /// [`released`](Self::release).
    pub fn nominate(&mut self, pod: Arc<PodInfo>, node: &str) {
        self.release(&pod.key);
        self.nominated.entry(node.into()).or_default().push(pod);
    }

    /// Removes a pod's nomination.
    pub fn release(&mut self, key: &ObjectKey) {
        if !self.nominated.is_empty() {
            self.nominated.retain(|_, pods| {
                pods.retain(|pod| pod.key != *key);
                !pods.is_empty()
            });
        }
    }

    /// The pod's nominated node.
    pub(crate) fn nomination(&self, key: &ObjectKey) -> Option<&NodeInfo> {
        let mut all = self.nominated.iter();
        let (node, _) = all.find(|(_, pods)| pods.iter().any(|pod| pod.key == *key))?;
        Some(&self.nodes[self.position(node)?])
    }

    /// The pods nominated to `node` whose priority is at least that of `pod`.
    pub(crate) fn ahead_of<'a>(
        &'a self,
        pod: &'a PodInfo,
        node: &str,
    ) -> impl Iterator<Item = &'a Arc<PodInfo>> {
        let nominated = (!self.nominated.is_empty()).then(|| self.nominated.get(node));
        let nominated = nominated.flatten().into_iter().flatten();
        nominated.filter(|other| other.priority >= pod.priority && other.key != pod.key)
    }

    /// Removes a node.
    pub fn remove_node(&mut self, name: &str) {
        let Some((name, at)) = self.by_name.remove_entry(name) else {
            return;
        };
        let gone = self.nodes.swap_remove(at);
        self.journal.renumbered();
        self.familiar.images(&gone.facts, false);
        self.others(!gone.usage.is_empty());
        if let Some(moved) = self.nodes.get(at) {
            self.by_name.insert(Arc::clone(&moved.facts.name), at);
        }
        if !gone.usage.is_empty() {
            self.homeless.insert(name, gone.usage);
        }
    }

    /// Records a pod that the API shows as bound, and returns the resulting events.
    pub fn set_pod(&mut self, info: PodInfo, node: &str) -> Events {
        let mut events = Events::POD_PLACED;
        if let Some(placed) = self.pods.get_mut(&info.key)
            && placed.node.as_ref() == node
        {
            if *placed.info == info {
                placed.assumed = false;
                return Events::NONE;
            }
            // Most updates change labels or start termination, which frees no resources yet.
            let old = &placed.info;
            if old.uid == info.uid && old.requests == info.requests {
                events = if old.labels == info.labels && old.leaving == info.leaving {
                    Events::NONE
                } else {
                    Events::POD_PLACED.and(Events::POD_LEAVING)
                };
                self.remove_pod(&info.key.clone());
                self.place(Arc::new(info), node, false);
                return events;
            }
        }
        events = events.and(self.remove_pod(&info.key.clone()));
        self.place(Arc::new(info), node, false);
        events
    }

    /// Counts a pod on a node before it is bound, and returns the resulting events.
    pub fn assume(&mut self, info: Arc<PodInfo>, node: &str) -> Events {
        self.release(&info.key);
        let went = self.remove_pod(&info.key.clone());
        self.place(info, node, true);
        went.and(Events::POD_PLACED)
    }

    /// Removes the pod with this UID if it is only assumed. A confirmed pod stays.
    pub fn forget(&mut self, key: &ObjectKey, uid: &str) -> Events {
        if self.is_assumed(key, uid) {
            self.remove_pod(key)
        } else {
            Events::NONE
        }
    }

    /// Whether the pod was scheduled here and its binding has not been observed yet.
    pub fn is_assumed(&self, key: &ObjectKey, uid: &str) -> bool {
        self.pods
            .get(key)
            .is_some_and(|p| p.assumed && p.info.uid == uid)
    }

    /// Takes a pod off its node.
    pub fn remove_pod(&mut self, key: &ObjectKey) -> Events {
        let Some(placed) = self.pods.remove(key) else {
            return Events::NONE;
        };
        let priority = placed.info.priority;
        if let Some(count) = self.priorities.get_mut(&priority) {
            *count -= 1;
            if *count == 0 {
                self.priorities.remove(&priority);
            }
        }
        self.familiar.pod(&placed.info, &placed.node, false);
        if let Some(&at) = self.by_name.get(&placed.node) {
            self.nodes[at].usage.remove(key);
            self.journal.changed(at);
            let facts = &self.nodes[at].facts;
            self.census
                .change(&placed.info, facts, false, &self.namespaces);
        } else if let Some(usage) = self.homeless.get_mut(&placed.node) {
            usage.remove(key);
            if usage.is_empty() {
                self.homeless.remove(&placed.node);
            }
        }
        Events::POD_GONE
    }

    fn place(&mut self, info: Arc<PodInfo>, node: &str, assumed: bool) {
        *self.priorities.entry(info.priority).or_insert(0) += 1;
        let name: Arc<str> = match self.by_name.get_key_value(node) {
            Some((name, &at)) => {
                self.nodes[at].usage.add(&info);
                self.journal.changed(at);
                let facts = &self.nodes[at].facts;
                self.census.change(&info, facts, true, &self.namespaces);
                Arc::clone(name)
            }
            None => {
                let name: Arc<str> = node.into();
                if self.homeless.is_empty() {
                    self.homeless = HashMap::with_capacity(1);
                }
                self.homeless
                    .entry(Arc::clone(&name))
                    .or_default()
                    .add(&info);
                name
            }
        };
        self.familiar.pod(&info, &name, true);
        let placed = Placed {
            info: Arc::clone(&info),
            node: name,
            assumed,
        };
        self.pods.insert(info.key.clone(), placed);
    }
}

/// The counts that a pod's inter-pod constraints need.
fn queries(company: &InterPodConstraints) -> impl Iterator<Item = Query> {
    let near = company
        .near
        .iter()
        .map(|term| Query::all_near(company, term));
    let apart = company.apart.iter().map(|term| Query::of_term(term));
    let preferred = company.preferred.iter();
    let preferred = preferred.map(|(_, term)| Query::of_term(term));
    let spread = company.spread.iter().map(Query::of_spread);
    near.chain(apart).chain(preferred).chain(spread)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plugins::testing::requesting;
    use serde_json::json;

    fn facts(name: &str) -> NodeFacts {
        NodeFacts {
            name: name.into(),
            ..NodeFacts::default()
        }
    }

    fn pod(name: &str) -> PodInfo {
        requesting(name, json!({"cpu": "1"}))
    }

    fn cpu(cache: &Cache, node: &str) -> i64 {
        cache.nodes()[cache.position(node).unwrap()]
            .usage
            .requested
            .cpu_milli
    }

    #[test]
    fn usage_follows_pods_from_assumption_to_end() {
        let mut cache = Cache::new();
        assert_eq!(cache.set_node(facts("a")), Events::NODE_ADDED);
        cache.set_node(facts("b"));
        cache.assume(Arc::new(pod("p")), "a");
        assert_eq!(cpu(&cache, "a"), 1000);
        // A confirmed pod cannot be forgotten.
        assert_eq!(cache.set_pod(pod("p"), "a"), Events::NONE);
        assert_eq!(cache.forget(&pod("p").key, "p"), Events::NONE);
        assert_eq!(cpu(&cache, "a"), 1000);
        // Another writer put it elsewhere.
        assert_eq!(
            cache.set_pod(pod("p"), "b"),
            Events::POD_GONE.and(Events::POD_PLACED)
        );
        assert_eq!((cpu(&cache, "a"), cpu(&cache, "b")), (0, 1000));
        assert_eq!(cache.remove_pod(&pod("p").key), Events::POD_GONE);
        assert_eq!(cache.remove_pod(&pod("p").key), Events::NONE);
        assert_eq!(cpu(&cache, "b"), 0);
    }

    #[test]
    fn an_assumption_is_taken_back_only_for_the_same_pod() {
        let mut cache = Cache::new();
        cache.set_node(facts("a"));
        cache.assume(Arc::new(pod("p")), "a");
        assert_eq!(cache.forget(&pod("p").key, "another uid"), Events::NONE);
        assert_eq!(cpu(&cache, "a"), 1000);
        assert_eq!(cache.forget(&pod("p").key, "p"), Events::POD_GONE);
        assert_eq!(cpu(&cache, "a"), 0);
    }

    #[test]
    fn pods_are_counted_again_when_their_node_returns() {
        let mut cache = Cache::new();
        cache.set_pod(pod("early"), "a");
        cache.set_node(facts("a"));
        cache.set_node(facts("b"));
        cache.set_node(facts("c"));
        assert_eq!(cpu(&cache, "a"), 1000);
        cache.remove_node("a");
        assert_eq!(cache.position("a"), None);
        for name in ["b", "c"] {
            let at = cache.position(name).unwrap();
            assert_eq!(cache.nodes()[at].facts.name.as_ref(), name);
        }
        cache.set_pod(pod("late"), "a");
        cache.remove_pod(&pod("early").key);
        cache.set_node(facts("a"));
        assert_eq!(cpu(&cache, "a"), 1000);
    }

    #[test]
    fn only_real_changes_of_a_node_are_reported() {
        let mut cache = Cache::new();
        cache.set_node(facts("a"));
        assert_eq!(cache.set_node(facts("a")), Events::NONE);
        let cordoned = NodeFacts {
            unschedulable: true,
            ..facts("a")
        };
        assert_eq!(cache.set_node(cordoned.clone()), Events::NODE_TAINTS);
        let labelled = NodeFacts {
            labels: [("a".into(), "b".into())].into(),
            ..facts("a")
        };
        assert_eq!(
            cache.set_node(labelled),
            Events::NODE_LABELS.and(Events::NODE_TAINTS)
        );
    }
}
