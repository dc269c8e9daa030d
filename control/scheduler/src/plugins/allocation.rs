//! Scores based on resource allocation: least or most allocated, and balanced allocation.

use std::sync::Arc;

use crate::framework::{SCORE_MAX, Score};
use crate::node::NodeInfo;
use crate::pod::PodInfo;

/// A kind of resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Amount {
    Cpu,
    Memory,
    Storage,
    Extended(Arc<str>),
}

impl Amount {
    /// The resource of that name.
    pub(crate) fn named(name: &str) -> Self {
        match name {
            "cpu" => Self::Cpu,
            "memory" => Self::Memory,
            "ephemeral-storage" => Self::Storage,
            other => Self::Extended(other.into()),
        }
    }

    /// The fraction in use if the pod were on the node, from 0 to [`SCORE_MAX`]. `None` if the node
    /// lacks the resource.
    fn used(&self, pod: &PodInfo, node: &NodeInfo) -> Option<i64> {
        let (usage, has) = (&node.usage, &node.facts.allocatable);
        let (used, wanted, has) = match self {
            Self::Cpu => (usage.scored_cpu_milli, pod.scored_cpu_milli, has.cpu_milli),
            Self::Memory => (usage.scored_memory, pod.scored_memory, has.memory),
            Self::Storage => (
                usage.requested.ephemeral_storage,
                pod.requests.ephemeral_storage,
                has.ephemeral_storage,
            ),
            Self::Extended(name) => (
                usage.requested.extended(name),
                pod.requests.extended(name),
                has.extended(name),
            ),
        };
        let part = |sum: i128| sum * i128::from(SCORE_MAX) / i128::from(has);
        let sum = i128::from(used) + i128::from(wanted);
        (has > 0).then(|| part(sum).clamp(0, i128::from(SCORE_MAX)) as i64)
    }
}

/// Prefers the least allocated node, or the most allocated one that still has room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Allocation {
    /// Prefers the most allocated node, so that empty nodes can be removed.
    pub(crate) most: bool,
    /// The resources to score, with their weights.
    pub(crate) amounts: Vec<(i64, Amount)>,
}

impl Default for Allocation {
    fn default() -> Self {
        Self {
            most: false,
            amounts: vec![(1, Amount::Cpu), (1, Amount::Memory)],
        }
    }
}

impl Score for Allocation {
    fn name(&self) -> &'static str {
        "NodeResourcesFit"
    }

    /// A resource that the node lacks scores 0 with either strategy.
    fn score(&self, pod: &PodInfo, node: &NodeInfo) -> i64 {
        let (mut sum, mut weights) = (0, 0);
        for (weight, amount) in &self.amounts {
            weights += weight;
            sum += weight
                * match amount.used(pod, node) {
                    None => 0,
                    Some(used) if self.most => used,
                    Some(used) => SCORE_MAX - used,
                };
        }
        sum / weights.max(1)
    }
}

/// Prefers nodes whose resources are evenly used, because spare capacity of one resource is useless
/// without the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BalancedAllocation {
    /// The resources to compare.
    pub(crate) amounts: Vec<Amount>,
}

impl Default for BalancedAllocation {
    fn default() -> Self {
        Self {
            amounts: vec![Amount::Cpu, Amount::Memory],
        }
    }
}

impl Score for BalancedAllocation {
    fn name(&self) -> &'static str {
        "NodeResourcesBalancedAllocation"
    }

    /// A lower standard deviation of the used fractions scores higher. Resources that the node
    /// lacks are ignored.
    fn score(&self, pod: &PodInfo, node: &NodeInfo) -> i64 {
        let (mut count, mut sum, mut squares) = (0, 0, 0);
        for part in self.amounts.iter().filter_map(|one| one.used(pod, node)) {
            count += 1;
            sum += part;
            squares += part * part;
        }
        let deviation = (count * squares - sum * sum).isqrt() / count.max(1);
        SCORE_MAX - deviation
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{allocatable, node, requesting};
    use super::*;
    use serde_json::{Value, json};

    fn check(used: Value, wanted: Value, least: i64, balanced: i64) {
        let case = format!("{used} {wanted}");
        let has = allocatable(json!({"cpu": "10", "memory": "1000Mi"}));
        let node = node(has, vec![requesting("used", used)]);
        let pod = requesting("new", wanted);
        let scores = (
            Allocation::default().score(&pod, &node),
            BalancedAllocation::default().score(&pod, &node),
        );
        assert_eq!(scores, (least, balanced), "{case}");
    }

    #[test]
    fn emptier_and_more_even_nodes_score_higher() {
        let half = json!({"cpu": "2500m", "memory": "250Mi"});
        check(half.clone(), half.clone(), 500_000, 1_000_000);
        check(
            json!({"cpu": "4", "memory": "250Mi"}),
            json!({"cpu": "4", "memory": "250Mi"}),
            350_000,
            850_000,
        );
        check(
            json!({"cpu": "9"}),
            json!({"cpu": "9", "memory": "984Mi"}),
            0,
            1_000_000,
        );
        // Pods without requests count with default amounts.
        check(json!({}), json!({}), 983_000, 985_000);
    }

    #[test]
    fn a_node_that_says_nothing_of_itself_is_full() {
        let bare = node(json!({}), vec![]);
        let pod = requesting("p", json!({}));
        for most in [false, true] {
            let score = Allocation {
                most,
                ..Allocation::default()
            }
            .score(&pod, &bare);
            assert_eq!(score, 0, "{most}");
        }
    }

    #[test]
    fn packing_prefers_the_fullest_by_the_resources_that_count() {
        let has =
            json!({"cpu": "10", "memory": "1000Mi", "ephemeral-storage": "100", "x.io/slot": "4"});
        let node = node(
            allocatable(has),
            vec![requesting(
                "used",
                json!({"cpu": "4", "memory": "100Mi", "ephemeral-storage": "50", "x.io/slot": "1"}),
            )],
        );
        let pod = requesting(
            "new",
            json!({"cpu": "1", "memory": "100Mi", "x.io/slot": "1"}),
        );
        for (amounts, least) in [
            (&[(1, "cpu"), (1, "memory")][..], 650_000),
            (&[(3, "cpu"), (1, "memory")], 575_000),
            (&[(1, "ephemeral-storage")], 500_000),
            (&[(5, "x.io/slot")], 500_000),
        ] {
            let amounts = amounts
                .iter()
                .map(|(weight, name)| (*weight, Amount::named(name)));
            let amounts: Vec<_> = amounts.collect();
            let score = |most| {
                Allocation {
                    most,
                    amounts: amounts.clone(),
                }
                .score(&pod, &node)
            };
            assert_eq!(
                (score(false), score(true)),
                (least, SCORE_MAX - least),
                "{amounts:?}"
            );
        }
        let none = Allocation {
            most: true,
            amounts: vec![(1, Amount::named("y.io/none"))],
        };
        assert_eq!(none.score(&pod, &node), 0);
    }

    #[test]
    fn what_counts_for_an_even_use_can_be_chosen() {
        let has = json!({"cpu": "10", "memory": "1000Mi", "x.io/slot": "4"});
        let used = json!({"cpu": "2", "memory": "500Mi", "x.io/slot": "1"});
        let node = node(allocatable(has), vec![requesting("used", used)]);
        let pod = requesting(
            "new",
            json!({"memory": "300Mi", "cpu": "2", "x.io/slot": "1"}),
        );
        for (names, expect) in [
            // With the pod, 40, 80 and 50 % of these resources are in use.
            (&["cpu", "memory"][..], 800_000),
            (&["cpu", "x.io/slot"], 950_000),
            (&["cpu", "memory", "x.io/slot"], 830_033),
            (&["cpu", "memory", "y.io/none"], 800_000),
            (&["memory"], 1_000_000),
            (&["y.io/none"], 1_000_000),
        ] {
            let amounts = names.iter().map(|name| Amount::named(name)).collect();
            let score = BalancedAllocation { amounts }.score(&pod, &node);
            assert_eq!(score, expect, "{names:?}");
        }
    }
}
