//! Nodes ordered by score for pods with equal requirements.
//!
//! Some scores are relative to the largest among the candidates ([`Scale`]), and inter-pod
//! constraints apply to whole topology domains ([`View`](crate::framework::View)). Nodes that are
//! equal in both respects share a [`Tier`]. There are few tiers, because counts of replicas and
//! taints are small and domains are usually zones. If each node is its own domain, tiers use the
//! domain's pod counts instead of its name. The absolute scores fix the order within a tier, and
//! the best nodes of all tiers are compared for each decision.

use std::collections::BTreeSet;

use ahash::{HashMap, HashMapExt};

use crate::cycle::Views;
use crate::framework::{Plugins, Reason, Scale};
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::random::Random;

/// With more tiers than this, a ranking saves no work and is dropped.
const TIERS_MAX: usize = 64;

/// A node's score within its tier, a random tie-breaker, and the node's index.
type Rank = (i64, u32, u32);

struct Tier {
    /// The nodes' raw value for each relative score.
    relative: Vec<i64>,
    /// Their values for the shared topology keys.
    domains: Vec<Option<String>>,
    /// The hash of the pod counts in their single-node domains.
    standing: u64,
    nodes: BTreeSet<Rank>,
}

/// The topology keys that the views use, sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Labels {
    /// Keys whose domains can have several nodes.
    pub shared: Vec<String>,
    /// Keys whose domains have one node each.
    pub single: Vec<String>,
}

/// A node's tier and rank.
struct TierAndRank {
    tier: usize,
    rank: Rank,
}

/// The nodes that were feasible when last evaluated.
pub(super) struct Order {
    /// Keyed by node index.
    places: HashMap<u32, TierAndRank>,
    tiers: Vec<Tier>,
}

/// The best node of a tier.
#[derive(Clone, Copy)]
pub(super) struct First<'a> {
    pub relative: &'a [i64],
    pub score: i64,
    pub chance: u32,
    pub at: u32,
}

impl Order {
    pub fn new() -> Self {
        Self {
            places: HashMap::new(),
            tiers: Vec::new(),
        }
    }

    pub fn clear(&mut self) {
        self.places.clear();
        self.tiers.clear();
    }

    pub fn len(&self) -> usize {
        self.places.len()
    }

    pub fn has(&self, at: u32) -> bool {
        self.places.contains_key(&at)
    }

    pub fn remove(&mut self, at: u32) {
        if let Some(old) = self.places.remove(&at) {
            self.tiers[old.tier].nodes.remove(&old.rank);
        }
    }

    /// Evaluates a node for the pod `like` and moves it to its new rank. Returns `None` if there
    /// are too many tiers.
    pub fn place(
        &mut self,
        at: u32,
        node: &NodeInfo,
        like: &PodInfo,
        labels: &Labels,
        judge: &mut NodeEvaluator<'_>,
    ) -> Option<()> {
        self.remove(at);
        let Some(score) = judge.score(like, node) else {
            return Some(());
        };
        let standing = judge.standing(node, &labels.single);
        let tier = self.tier(node, &labels.shared, standing, judge.relative)?;
        let rank = (score, judge.random.number(), at);
        self.tiers[tier].nodes.insert(rank);
        self.places.insert(at, TierAndRank { tier, rank });
        Some(())
    }

    /// Finds or creates the tier of a node.
    fn tier(
        &mut self,
        node: &NodeInfo,
        labels: &[String],
        standing: u64,
        relative: &[i64],
    ) -> Option<usize> {
        let has = |label: &String| node.facts.labels.get(label);
        let equal = |tier: &Tier| {
            let mut domains = labels.iter().zip(&tier.domains);
            tier.standing == standing
                && tier.relative == relative
                && domains.all(|(label, domain)| has(label) == domain.as_ref())
        };
        if let Some(tier) = self.tiers.iter().position(equal) {
            return Some(tier);
        }
        let tier = Tier {
            relative: relative.to_vec(),
            domains: labels.iter().map(|label| has(label).cloned()).collect(),
            standing,
            nodes: BTreeSet::new(),
        };
        match self.tiers.iter().position(|t| t.nodes.is_empty()) {
            Some(empty) => {
                self.tiers[empty] = tier;
                Some(empty)
            }
            None if self.tiers.len() == TIERS_MAX => None,
            None => {
                self.tiers.push(tier);
                Some(self.tiers.len() - 1)
            }
        }
    }

    /// The best node of each tier, without those that are `left_out`.
    pub fn firsts(&self, left_out: impl Fn(u32) -> bool) -> impl Iterator<Item = First<'_>> {
        self.tiers.iter().filter_map(move |tier| {
            let mut nodes = tier.nodes.iter().rev();
            let (score, chance, at) = *nodes.find(|(_, _, at)| !left_out(*at))?;
            Some(First {
                relative: &tier.relative,
                score,
                chance,
                at,
            })
        })
    }
}

/// Runs the plugins on one node.
pub(super) struct NodeEvaluator<'a> {
    pub plugins: &'a Plugins,
    pub views: &'a Views<'a>,
    pub random: &'a mut Random,
    // A scratch buffer, reused to avoid allocation.
    pub reasons: &'a mut Vec<Reason>,
    /// The raw results of the plugins with relative scores.
    pub relative: &'a mut Vec<i64>,
}

impl NodeEvaluator<'_> {
    fn standing(&self, node: &NodeInfo, labels: &[String]) -> u64 {
        if labels.is_empty() {
            return 0;
        }
        let numbers = self.views.iter();
        let numbers = numbers.map(|(_, view)| view.standing(node, labels));
        numbers.fold(0, u64::wrapping_add)
    }

    /// The sum of the absolute scores, or `None` if the node is not feasible.
    fn score(&mut self, pod: &PodInfo, node: &NodeInfo) -> Option<i64> {
        self.reasons.clear();
        for filter in &self.plugins.filters {
            if filter.applies(pod) {
                filter.filter(pod, node, self.reasons);
                if !self.reasons.is_empty() {
                    return None;
                }
            }
        }
        self.relative.clear();
        let mut sum = 0;
        for (weight, plugin) in &self.plugins.scores {
            if !plugin.applies(pod) {
                continue;
            }
            let score = plugin.score(pod, node);
            match plugin.scale() {
                Scale::Absolute => sum += score * weight,
                _ => self.relative.push(score),
            }
        }
        Some(sum)
    }
}
