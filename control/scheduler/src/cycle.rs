//! One scheduling cycle: filter, score and select. It does no I/O and returns a node or a
//! diagnosis.

use std::fmt::Write;
use std::sync::Arc;

use ahash::{HashMap, HashMapExt};

use crate::cache::Cache;
use crate::framework::{Events, Plugins, Reason, View};
use crate::node::NodeInfo;
use crate::plugins::AFFINITY_MISMATCH;
use crate::pod::PodInfo;
use crate::random::Random;
use crate::ranking::{RankingLookup, Rankings};

/// In clusters of up to this many nodes, all feasible nodes are scored.
const SAMPLE_MIN: usize = 100;
/// In larger clusters the search stops after finding 50 % of the nodes, minus 1 % per 125 nodes,
/// but at least 5 %. kube-scheduler does the same: the best of hundreds is good enough.
const SAMPLE_PERCENT: usize = 50;
const SAMPLE_PERCENT_MIN: usize = 5;
const SAMPLE_NODES_PER_PERCENT: usize = 125;

/// The result of a scheduling cycle.
#[derive(Debug)]
pub enum Decision {
    /// The node's position in [`Cache::nodes`].
    Node(usize),
    /// No node is feasible.
    None(Diagnosis),
}

/// Why no node is feasible for a pod.
#[derive(Clone, Debug, Default)]
pub struct Diagnosis {
    /// How many nodes there are.
    pub nodes: usize,
    /// A reason that rules out every node. If set, no node was checked.
    pub nowhere: Option<Reason>,
    /// The number of nodes rejected for each reason. A node can have several reasons.
    pub reasons: HashMap<Reason, usize>,
    /// The number of nodes on which preemption would not help.
    pub helpless: usize,
    /// Events that may make the pod schedulable.
    pub cured_by: Events,
}

/// A filter's rejection of a node. The reasons are returned separately.
pub(crate) struct FilterFailure {
    /// Events that may make the node feasible.
    cured_by: Events,
    /// Whether preemption on the node may help.
    eased: bool,
}

impl Diagnosis {
    /// The message of `FailedScheduling`, as kube-scheduler words it.
    pub fn message(&self) -> String {
        if self.nodes == 0 {
            return "no nodes available to schedule pods".to_owned();
        }
        if let Some(why) = &self.nowhere {
            return format!("0/{} nodes are available: {why}.", self.nodes);
        }
        let mut reasons: Vec<String> = self
            .reasons
            .iter()
            .map(|(reason, count)| format!("{count} {reason}"))
            .collect();
        reasons.sort_unstable();
        let mut message = format!("0/{} nodes are available", self.nodes);
        if !reasons.is_empty() {
            // Writing to a String cannot fail.
            let _ = write!(message, ": {}", reasons.join(", "));
        }
        message.push('.');
        message
    }

    /// The message for a failed preemption, in kube-scheduler's wording.
    pub fn no_victims(&self) -> String {
        let full = self.nodes - self.helpless.min(self.nodes);
        let counts = [
            (full, "No preemption victims found for incoming pod"),
            (self.helpless, "Preemption is not helpful for scheduling"),
        ];
        let counts = counts.iter().filter(|(count, _)| *count > 0);
        let mut counts: Vec<String> = counts
            .map(|(count, why)| format!("{count} {why}"))
            .collect();
        counts.sort_unstable();
        format!(
            "0/{} nodes are available: {}.",
            self.nodes,
            counts.join(", ")
        )
    }
}

/// The per-pod state of each survey plugin, with the plugin's score weight.
pub(crate) type Views<'a> = Vec<(i64, Box<dyn View + 'a>)>;

/// Schedules pods one at a time, always against the same [`Cache`]. Each search resumes where the
/// last one stopped, so that all nodes are considered. Node rankings are cached for groups of
/// similar pods.
pub struct Scheduler {
    pub(crate) plugins: Plugins,
    pub(crate) random: Random,
    pub(crate) rankings: Rankings,
    next_start: usize,
    // Scratch buffers, reused to avoid allocation.
    feasible: Vec<usize>,
    totals: Vec<i64>,
    scores: Vec<i64>,
    pub(crate) reasons: Vec<Reason>,
}

impl Scheduler {
    /// Ties are broken by a generator that starts from `seed`.
    pub fn new(plugins: Plugins, seed: u64) -> Self {
        Self {
            plugins,
            random: Random::new(seed),
            rankings: Rankings::default(),
            next_start: 0,
            feasible: Vec::new(),
            totals: Vec::new(),
            scores: Vec::new(),
            reasons: Vec::new(),
        }
    }

    /// Chooses a node for `pod`. Only the topology counts in `cache` are modified.
    pub fn decide(&mut self, pod: &PodInfo, cache: &mut Cache) -> Decision {
        cache.look_around(pod);
        let cache = &*cache;
        let nodes = cache.nodes();
        let mut diagnosis = Diagnosis {
            nodes: nodes.len(),
            // Without nodes no filter runs, and only a new node can help.
            cured_by: Events::NODE_ADDED,
            helpless: 0,
            nowhere: None,
            reasons: HashMap::new(),
        };
        for filter in &self.plugins.filters {
            if filter.applies(pod)
                && let Some(why) = filter.nowhere(pod)
            {
                diagnosis.cured_by = filter.cured_by();
                diagnosis.helpless = nodes.len();
                diagnosis.nowhere = Some(why);
                return Decision::None(diagnosis);
            }
        }
        let views = self.views(pod, cache);
        let ranked = pod.nodes.names().is_none() && pod.volumes.is_empty();
        if ranked {
            let (rankings, random) = (&mut self.rankings, &mut self.random);
            // Rankings ignore room reserved for nominated pods. A reservation can only make a node
            // worse.
            let is_free = |at: usize| cache.ahead_of(pod, &nodes[at].facts.name).next().is_none();
            match rankings.ask(pod, &views, cache, &self.plugins, random) {
                RankingLookup::Best(at) if is_free(at) => return Decision::Node(at),
                RankingLookup::Nowhere(why) => return Decision::None(why),
                RankingLookup::Best(_) | RankingLookup::Nothing => {}
            }
        }
        let asked = self.find_feasible(pod, cache, &views, &mut diagnosis);
        if ranked {
            // Rankings are not told when a reservation ends, so cache a failure only if there are
            // none.
            let is_refused = self.feasible.is_empty() && !cache.has_nominations();
            let refusal = is_refused.then_some(&diagnosis);
            self.rankings.looked(pod, &views, cache, asked, refusal);
        }
        match self.feasible.as_slice() {
            [] => Decision::None(diagnosis),
            [only] => Decision::Node(*only),
            _ => Decision::Node(self.best(pod, nodes, &views)),
        }
    }

    /// Runs the survey plugins, which compute cluster-wide state for a pod.
    pub(crate) fn views<'a>(&self, pod: &'a PodInfo, cache: &'a Cache) -> Views<'a> {
        let surveys = self.plugins.surveys.iter();
        surveys
            .filter_map(|(weight, survey)| Some((*weight, survey.survey(pod, cache)?)))
            .collect()
    }

    /// Fills `feasible` with the indexes of feasible nodes and returns how many nodes were checked.
    fn find_feasible(
        &mut self,
        pod: &PodInfo,
        cache: &Cache,
        views: &Views<'_>,
        diagnosis: &mut Diagnosis,
    ) -> usize {
        self.feasible.clear();
        let nodes = cache.nodes();
        if let Some(names) = pod.nodes.names() {
            let mut positions: Vec<usize> =
                names.iter().filter_map(|n| cache.position(n)).collect();
            positions.sort_unstable();
            positions.dedup();
            let unnamed = nodes.len() - positions.len();
            if unnamed > 0 {
                diagnosis.reasons.insert(AFFINITY_MISMATCH, unnamed);
                diagnosis.helpless = unnamed;
            }
            for &at in &positions {
                self.ask(pod, cache, at, views, diagnosis);
            }
            return positions.len();
        }
        let enough = sample_size(nodes.len(), self.plugins.sample_percent);
        let mut asked = 0;
        while asked < nodes.len() && self.feasible.len() < enough {
            let at = (self.next_start + asked) % nodes.len();
            asked += 1;
            self.ask(pod, cache, at, views, diagnosis);
        }
        if !nodes.is_empty() {
            self.next_start = (self.next_start + asked) % nodes.len();
        }
        asked
    }

    fn ask(
        &mut self,
        pod: &PodInfo,
        cache: &Cache,
        at: usize,
        views: &Views<'_>,
        diagnosis: &mut Diagnosis,
    ) {
        let node = &cache.nodes()[at];
        let mut ahead = cache.ahead_of(pod, &node.facts.name).peekable();
        // Filter as if the nominated pods were already on the node.
        let fuller = ahead.peek().is_some().then(|| {
            let mut node = node.clone();
            ahead.for_each(|other| node.usage.add(other));
            node
        });
        let node = fuller.as_ref().unwrap_or(node);
        match self.objection(pod, node, &[], views) {
            None => self.feasible.push(at),
            Some(objection) => {
                diagnosis.cured_by = diagnosis.cured_by.and(objection.cured_by);
                diagnosis.helpless += usize::from(!objection.eased);
                for reason in self.reasons.drain(..) {
                    *diagnosis.reasons.entry(reason).or_insert(0) += 1;
                }
            }
        }
    }

    /// Runs the filters on a node until one rejects it, and leaves that filter's reasons in
    /// `reasons`. `gone` lists pods that were hypothetically removed from the node.
    pub(crate) fn objection(
        &mut self,
        pod: &PodInfo,
        node: &NodeInfo,
        gone: &[Arc<PodInfo>],
        views: &Views<'_>,
    ) -> Option<FilterFailure> {
        self.reasons.clear();
        for filter in &self.plugins.filters {
            if !filter.applies(pod) {
                continue;
            }
            filter.filter(pod, node, &mut self.reasons);
            if !self.reasons.is_empty() {
                return Some(FilterFailure {
                    cured_by: filter.cured_by(),
                    eased: filter.eased_by_eviction(pod, node),
                });
            }
        }
        for (_, view) in views {
            view.filter(node, gone, &mut self.reasons);
            if !self.reasons.is_empty() {
                return Some(FilterFailure {
                    cured_by: view.cured_by(),
                    eased: view.eased_by_eviction(node),
                });
            }
        }
        None
    }

    /// The index of the node with the highest total score. Ties are broken at random.
    fn best(&mut self, pod: &PodInfo, nodes: &[NodeInfo], views: &Views<'_>) -> usize {
        self.totals.clear();
        self.totals.resize(self.feasible.len(), 0);
        for (weight, view) in views {
            self.scores.clear();
            let scores = self.feasible.iter().map(|&at| view.score(&nodes[at]));
            self.scores.extend(scores);
            view.normalize(&mut self.scores);
            for (total, score) in self.totals.iter_mut().zip(&self.scores) {
                *total += score * weight;
            }
        }
        for (weight, plugin) in &self.plugins.scores {
            if !plugin.applies(pod) {
                continue;
            }
            self.scores.clear();
            let scores = self
                .feasible
                .iter()
                .map(|&at| plugin.score(pod, &nodes[at]));
            self.scores.extend(scores);
            plugin.scale().read_all(&mut self.scores);
            for (total, score) in self.totals.iter_mut().zip(&self.scores) {
                *total += score * weight;
            }
        }
        let mut best = 0;
        let mut equals = 1;
        for index in 1..self.totals.len() {
            if self.totals[index] > self.totals[best] {
                (best, equals) = (index, 1);
            } else if self.totals[index] == self.totals[best] {
                equals += 1;
                if self.random.one_in(equals) {
                    best = index;
                }
            }
        }
        self.feasible[best]
    }
}

/// The number of feasible nodes after which the search stops: `percent` of all nodes, or a share
/// that depends on the cluster's size if `percent` is 0.
fn sample_size(nodes: usize, percent: usize) -> usize {
    if nodes <= SAMPLE_MIN {
        return nodes;
    }
    let by_size = SAMPLE_PERCENT.saturating_sub(nodes / SAMPLE_NODES_PER_PERCENT);
    let percent = match percent {
        0 => by_size.max(SAMPLE_PERCENT_MIN),
        given => given.min(100),
    };
    (nodes * percent / 100).max(SAMPLE_MIN)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::default_plugins;
    use crate::node::NodeFacts;
    use crate::plugins::testing::{pod, requesting};
    use k8s_openapi::api::core::v1::Node;
    use serde_json::{Value, json};

    fn cache(nodes: &[(&str, Value)]) -> Cache {
        let mut cache = Cache::new();
        for (name, parts) in nodes {
            let mut parts = parts.clone();
            parts["metadata"]["name"] = json!(name);
            if parts["status"].is_null() {
                parts["status"] =
                    json!({"allocatable": {"cpu": "4", "memory": "4Gi", "pods": "110"}});
            }
            let node: Node = serde_json::from_value(parts).unwrap();
            cache.set_node(NodeFacts::new(&node));
        }
        cache
    }

    fn scheduler() -> Scheduler {
        Scheduler::new(default_plugins(), 7)
    }

    fn refusal(pod: &PodInfo, cache: &mut Cache) -> String {
        match scheduler().decide(pod, cache) {
            Decision::Node(at) => format!("on {}", cache.nodes()[at].facts.name),
            Decision::None(diagnosis) => diagnosis.message(),
        }
    }

    #[test]
    fn a_refusal_counts_nodes_by_reason() {
        let tainted =
            json!({"spec": {"taints": [{"key": "k", "value": "v", "effect": "NoSchedule"}]}});
        let mut three = cache(&[("a", json!({})), ("b", tainted.clone()), ("c", tainted)]);
        assert_eq!(
            refusal(&requesting("p", json!({"cpu": "5"})), &mut three),
            "0/3 nodes are available: 1 Insufficient cpu, 2 node(s) had untolerated taint {k: v}."
        );
        assert_eq!(
            refusal(
                &requesting("p", json!({"cpu": "5", "memory": "5Gi"})),
                &mut cache(&[("a", json!({}))])
            ),
            "0/1 nodes are available: 1 Insufficient cpu, 1 Insufficient memory."
        );
        assert_eq!(
            refusal(&pod(json!({})), &mut Cache::new()),
            "no nodes available to schedule pods"
        );
        assert_eq!(
            refusal(&requesting("p", json!({"cpu": "4"})), &mut three),
            "on a"
        );
    }

    #[test]
    fn a_refusal_says_whether_evictions_could_help() {
        let tainted = json!({"spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]}});
        let full = json!({"status": {"allocatable": {"cpu": "4", "memory": "4Gi", "pods": "1"}}});
        let mut three = cache(&[("a", json!({})), ("b", tainted), ("full", full)]);
        three.set_pod(requesting("there", json!({"cpu": "3"})), "a");
        three.set_pod(requesting("there too", json!({})), "full");
        let mut check = |cpu: &str, expect: &str| {
            let pod = requesting("p", json!({"cpu": cpu}));
            let Decision::None(why) = scheduler().decide(&pod, &mut three) else {
                panic!("{cpu} fits nowhere")
            };
            assert_eq!(why.no_victims(), expect, "{cpu}");
        };
        check(
            "2",
            "0/3 nodes are available: 1 Preemption is not helpful for scheduling, \
             2 No preemption victims found for incoming pod.",
        );
        check(
            "5",
            "0/3 nodes are available: 3 Preemption is not helpful for scheduling.",
        );
    }

    #[test]
    fn a_pod_for_one_node_by_name_goes_there_or_nowhere() {
        let named = |name: &str| {
            pod(
                json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [
                    {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name]}]}
                ]}}}}),
            )
        };
        let full = json!({"status": {"allocatable": {"pods": "0"}}});
        let mut three = cache(&[("a", json!({})), ("b", json!({})), ("c", full)]);
        assert_eq!(refusal(&named("b"), &mut three), "on b");
        assert_eq!(
            refusal(&named("c"), &mut three),
            "0/3 nodes are available: 1 Too many pods, 2 node(s) didn't match Pod's node affinity/selector."
        );
        assert_eq!(
            refusal(&named("z"), &mut three),
            "0/3 nodes are available: 3 node(s) didn't match Pod's node affinity/selector."
        );
    }

    #[test]
    fn large_clusters_are_sampled() {
        for (nodes, percent, expect) in [
            (0, 0, 0),
            (1, 0, 1),
            (100, 0, 100),
            (101, 0, 100),
            (1000, 0, 420),
            (5000, 0, 500),
            (50_000, 0, 2500),
            (50, 10, 50),
            (5000, 1, 100),
            (5000, 70, 3500),
            (5000, 100, 5000),
        ] {
            assert_eq!(sample_size(nodes, percent), expect, "{nodes} {percent}");
        }
    }

    #[test]
    fn replicas_spread_evenly_and_the_same_seed_decides_the_same() {
        let run = || {
            let nodes: Vec<_> = (0..4).map(|i| format!("n{i}")).collect();
            let nodes: Vec<_> = nodes.iter().map(|n| (n.as_str(), json!({}))).collect();
            let mut cache = cache(&nodes);
            let mut scheduler = scheduler();
            let mut chosen = Vec::new();
            for i in 0..40 {
                let mut pod = requesting(&format!("p{i}"), json!({}));
                pod.owner = Some("rs".into());
                let Decision::Node(at) = scheduler.decide(&pod, &mut cache) else {
                    panic!("everything fits")
                };
                let name = Arc::clone(&cache.nodes()[at].facts.name);
                cache.assume(Arc::new(pod), &name);
                chosen.push(name);
            }
            for node in cache.nodes() {
                assert_eq!(node.usage.of_owner("rs"), 10, "{}", node.facts.name);
            }
            chosen
        };
        assert_eq!(run(), run());
    }

    /// Fills a large in-memory cluster. No node is overcommitted, and pods that do not fit get a
    /// diagnosis.
    #[test]
    fn thousands_of_hollow_nodes_fill_up_without_overcommitting() {
        let mut cache = Cache::new();
        for i in 0..400 {
            let node: Node = serde_json::from_value(json!({
                "metadata": {"name": format!("n{i}")},
                "status": {"allocatable": {"cpu": "1", "memory": "1Gi", "pods": "10"}},
            }))
            .unwrap();
            cache.set_node(NodeFacts::new(&node));
        }
        let mut scheduler = scheduler();
        let template = requesting("template", json!({"cpu": "250m", "memory": "64Mi"}));
        let place = |scheduler: &mut Scheduler, cache: &mut Cache, i: usize| {
            let mut pod = template.clone();
            pod.key = euston_client::ObjectKey::new("default", &format!("p{i}"));
            pod.owner = Some(format!("rs-{}", i % 50).into());
            match scheduler.decide(&pod, cache) {
                Decision::Node(at) => {
                    let name = Arc::clone(&cache.nodes()[at].facts.name);
                    cache.assume(Arc::new(pod), &name);
                    true
                }
                Decision::None(_) => false,
            }
        };
        for i in 0..1600 {
            assert!(place(&mut scheduler, &mut cache, i), "pod {i} of 1600 fits");
        }
        for node in cache.nodes() {
            assert_eq!(node.usage.requested.cpu_milli, 1000, "{}", node.facts.name);
        }
        assert!(
            !place(&mut scheduler, &mut cache, 1600),
            "every node is full"
        );
        cache.remove_pod(&euston_client::ObjectKey::new("default", "p17"));
        assert!(
            place(&mut scheduler, &mut cache, 1601),
            "one place is free again"
        );
    }
}
