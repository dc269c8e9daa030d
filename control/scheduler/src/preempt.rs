//! Selects the pods to evict for a higher-priority pod. Does no I/O. See
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/pod-priority-preemption/>.

use std::cmp::Reverse;
use std::sync::Arc;

use euston_api::selector::LabelSelector;

use crate::cache::Cache;
use crate::cycle::{Scheduler, Views};
use crate::node::NodeInfo;
use crate::pod::PodInfo;

/// The search stops after this many candidate nodes or a tenth of all nodes, whichever is more, as
/// in kube-scheduler.
const CANDIDATES_MIN: usize = 100;

/// What a PodDisruptionBudget still allows.
#[derive(Clone, Debug)]
pub struct Budget {
    /// The budget's namespace.
    pub namespace: Arc<str>,
    /// The pods that it covers.
    pub selector: LabelSelector,
    /// The number of disruptions still allowed.
    pub allowed: i32,
}

/// A node that becomes feasible once the victims are evicted.
#[derive(Debug)]
pub struct Preemption {
    /// The node's position in [`Cache::nodes`].
    pub node: usize,
    /// The pods to evict. Never empty.
    pub victims: Vec<Arc<PodInfo>>,
}

/// The cost of a preemption; lower is better. Compares budget violations, then the victims'
/// priorities and number, then the age of the highest-priority victims.
type PreemptionCost = (usize, i32, i64, usize, Reverse<i64>);

impl Scheduler {
    /// Finds the node on which `pod` needs the fewest and lowest-priority victims. Avoids violating
    /// disruption budgets where possible.
    pub fn preempt(
        &mut self,
        pod: &PodInfo,
        cache: &mut Cache,
        budgets: &[Budget],
    ) -> Option<Preemption> {
        if !pod.preempts || cache.lowest_priority()? >= pod.priority {
            return None;
        }
        cache.look_around(pod);
        let cache = &*cache;
        let views = self.views(pod, cache);
        let nodes = cache.nodes();
        let enough = (nodes.len() / 10).max(CANDIDATES_MIN);
        let start = self.random.below(nodes.len());
        let mut best: Option<(PreemptionCost, Preemption)> = None;
        let mut found = 0;
        for at in (start..nodes.len()).chain(0..start) {
            let Some((harm, victims)) = self.victims(pod, &nodes[at], &views, budgets) else {
                continue;
            };
            if best.as_ref().is_none_or(|(least, _)| harm < *least) {
                best = Some((harm, Preemption { node: at, victims }));
            }
            found += 1;
            if found == enough {
                break;
            }
        }
        best.map(|(_, preemption)| preemption)
    }

    /// The pods to evict from a node, and the cost of evicting them.
    fn victims(
        &mut self,
        pod: &PodInfo,
        node: &NodeInfo,
        views: &Views<'_>,
        budgets: &[Budget],
    ) -> Option<(PreemptionCost, Vec<Arc<PodInfo>>)> {
        // Fast path: most infeasible nodes fail a filter that eviction cannot satisfy.
        let mut reasons = Vec::new();
        for filter in &self.plugins.filters {
            if filter.applies(pod) && !filter.eased_by_eviction(pod, node) {
                filter.filter(pod, node, &mut reasons);
                if !reasons.is_empty() {
                    return None;
                }
            }
        }
        let lower = node.usage.pods().filter(|p| p.priority < pod.priority);
        let mut gone: Vec<Arc<PodInfo>> = lower.cloned().collect();
        if gone.is_empty() {
            return None;
        }
        let mut node = node.clone();
        for pod in &gone {
            node.usage.remove(&pod.key);
        }
        if self.objection(pod, &node, &gone, views).is_some() {
            return None;
        }
        // Try to spare pods in order of descending priority, then age. Pods protected by a budget
        // are tried first.
        gone.sort_by_key(|p| (Reverse(p.priority), p.created, p.key.clone()));
        let protected = protected(&gone, budgets);
        let (first, rest): (Vec<_>, Vec<_>) = gone
            .iter()
            .cloned()
            .zip(protected)
            .partition(|(_, protected)| *protected);
        let mut broken = 0;
        for (candidate, protected) in first.into_iter().chain(rest) {
            gone.retain(|p| p.key != candidate.key);
            node.usage.add(&candidate);
            if self.objection(pod, &node, &gone, views).is_some() {
                node.usage.remove(&candidate.key);
                broken += usize::from(protected);
                gone.push(candidate);
            }
        }
        let highest = gone.iter().map(|p| p.priority).max()?;
        // Shift priorities to be positive, so that an extra victim always adds cost.
        let weights = gone
            .iter()
            .map(|p| i64::from(p.priority) - i64::from(i32::MIN) + 1);
        let most_important = gone.iter().filter(|p| p.priority == highest);
        let oldest = most_important.map(|p| p.created).min()?;
        let harm: PreemptionCost = (broken, highest, weights.sum(), gone.len(), Reverse(oldest));
        Some((harm, gone))
    }
}

/// For each pod, whether evicting it after the preceding pods would violate a budget.
fn protected(pods: &[Arc<PodInfo>], budgets: &[Budget]) -> Vec<bool> {
    let mut allowed: Vec<i32> = budgets.iter().map(|budget| budget.allowed).collect();
    pods.iter()
        .map(|pod| {
            let mut breaks = false;
            for (budget, allowed) in budgets.iter().zip(&mut allowed) {
                if budget.namespace == pod.key.namespace && budget.selector.matches(&pod.labels) {
                    breaks |= *allowed <= 0;
                    *allowed = allowed.saturating_sub(1);
                }
            }
            breaks
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::default_plugins;
    use crate::node::NodeFacts;
    use crate::plugins::testing::{allocatable, named_pod};
    use k8s_openapi::api::core::v1::Node;
    use serde_json::{Value, json};

    fn pod(name: &str, priority: i32, cpu: &str) -> PodInfo {
        let container = json!({"name": "c", "resources": {"requests": {"cpu": cpu}}});
        named_pod(
            name,
            json!({"priority": priority, "containers": [container]}),
        )
    }

    /// Name, priority, cpu.
    type There<'a> = (&'a str, i32, &'a str);

    /// Nodes of 4 cores with pods on them.
    fn cluster(nodes: &[(&str, &[There<'_>])]) -> Cache {
        let mut cache = Cache::new();
        for (name, pods) in nodes {
            let mut node: Value = allocatable(json!({"cpu": "4", "memory": "1Gi", "pods": "10"}));
            node["metadata"]["name"] = json!(name);
            let node: Node = serde_json::from_value(node).unwrap();
            cache.set_node(NodeFacts::new(&node));
            for (pod_name, priority, cpu) in *pods {
                cache.set_pod(pod(pod_name, *priority, cpu), name);
            }
        }
        cache
    }

    fn check(cache: &mut Cache, pod: &PodInfo, budgets: &[Budget], expect: &str) {
        let found = Scheduler::new(default_plugins(), 1).preempt(pod, cache, budgets);
        let found = found.map_or_else(String::new, |found| {
            let mut names: Vec<&str> = found.victims.iter().map(|p| &*p.key.name).collect();
            names.sort_unstable();
            let node = &cache.nodes()[found.node].facts.name;
            format!("{node}: {}", names.join(" "))
        });
        assert_eq!(found, expect);
    }

    #[test]
    fn the_least_important_and_the_fewest_have_to_go() {
        let mut cache = cluster(&[
            ("a", &[("a1", 5, "2"), ("a2", 1, "2")]),
            ("b", &[("b1", 1, "1"), ("b2", 1, "1"), ("b3", 1, "2")]),
            ("c", &[("c1", 9, "4")]),
        ]);
        // Only the necessary victim is chosen: one two-core pod, on either node.
        let mut found = Scheduler::new(default_plugins(), 1)
            .preempt(&pod("new", 7, "2"), &mut cache, &[])
            .expect("there is a way");
        assert_eq!(found.victims.len(), 1);
        let victim = found.victims.remove(0);
        assert!(["a2", "b3"].contains(&&*victim.key.name), "{victim:?}");
        // Three victims of priority 1 cost less than one of priority 5.
        check(&mut cache, &pod("new", 7, "4"), &[], "b: b1 b2 b3");
        check(&mut cache, &pod("new", 10, "5"), &[], "");
        check(&mut cache, &pod("new", 1, "2"), &[], "");
        let meek = PodInfo {
            preempts: false,
            ..pod("new", 7, "2")
        };
        check(&mut cache, &meek, &[], "");
    }

    #[test]
    fn among_equals_the_youngest_goes() {
        let mut cache = cluster(&[("a", &[]), ("b", &[])]);
        for (name, node, created) in [("a1", "a", 30), ("a2", "a", 10), ("b1", "b", 20)] {
            let mut info = pod(name, 1, "2");
            info.created = created;
            cache.set_pod(info, node);
        }
        check(&mut cache, &pod("new", 7, "3"), &[], "b: b1");
        let mut info = pod("b2", 1, "2");
        info.created = 25;
        cache.set_pod(info, "b");
        check(&mut cache, &pod("new", 7, "2"), &[], "a: a1");
    }

    #[test]
    fn budgets_are_kept_where_there_is_a_way() {
        let mut cache = cluster(&[("a", &[]), ("b", &[])]);
        for (name, node) in [("a1", "a"), ("b1", "b")] {
            let mut info = pod(name, 1, "3");
            info.labels.insert("app".into(), name.into());
            cache.set_pod(info, node);
        }
        let budget = |app: &str, allowed| Budget {
            namespace: "default".into(),
            selector: LabelSelector::parse(&format!("app={app}")).unwrap(),
            allowed,
        };
        let new = pod("new", 7, "2");
        check(&mut cache, &new, &[budget("a1", 0)], "b: b1");
        check(&mut cache, &new, &[budget("b1", 0)], "a: a1");
        check(
            &mut cache,
            &new,
            &[budget("a1", 0), budget("b1", 1)],
            "b: b1",
        );
        // Preemption violates a budget if there is no alternative.
        let both = [budget("a1", 0), budget("b1", 0)];
        let found = Scheduler::new(default_plugins(), 1).preempt(&new, &mut cache, &both);
        assert_eq!(found.map(|found| found.victims.len()), Some(1));
    }

    #[test]
    fn room_that_is_made_for_one_is_not_given_to_another() {
        let mut cache = cluster(&[("a", &[])]);
        let mut scheduler = Scheduler::new(default_plugins(), 1);
        cache.nominate(Arc::new(pod("vip", 7, "3")), "a");
        let decide = |scheduler: &mut Scheduler, cache: &mut Cache, pod: &PodInfo| {
            matches!(
                scheduler.decide(pod, cache),
                crate::cycle::Decision::Node(0)
            )
        };
        assert!(!decide(&mut scheduler, &mut cache, &pod("low", 1, "2")));
        assert!(decide(&mut scheduler, &mut cache, &pod("small", 1, "1")));
        assert!(decide(&mut scheduler, &mut cache, &pod("higher", 8, "2")));
        assert!(decide(&mut scheduler, &mut cache, &pod("vip", 7, "3")));
        cache.release(&pod("vip", 7, "3").key);
        assert!(decide(&mut scheduler, &mut cache, &pod("low", 1, "2")));
    }
}
