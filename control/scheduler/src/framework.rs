//! The plugin traits. Plugins are pure functions of a pod, a node and the cache.

#[doc(hidden)]
pub use crate::compat::Survey;

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use ahash::RandomState;
use k8s_openapi::api::core::v1::TopologySpreadConstraint;

use crate::cache::Cache;
use crate::node::NodeInfo;
use crate::pod::PodInfo;

/// The maximum score of one plugin. It is finer than Kubernetes' 100 because a Euston node holds
/// ten thousand pods, and one more pod must still change the score.
pub const SCORE_MAX: i64 = 1_000_000;

/// Why a node was rejected, as shown in `FailedScheduling`. Cheap enough to create per node.
#[derive(Clone, Debug, Eq)]
pub enum Reason {
    /// A constant message.
    Fixed(&'static str),
    /// A formatted message, built once and shared.
    Shared(Arc<str>),
}

impl Reason {
    /// The message.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Fixed(text) => text,
            Self::Shared(text) => text,
        }
    }
}

impl From<String> for Reason {
    fn from(text: String) -> Self {
        Self::Shared(text.into())
    }
}

impl PartialEq for Reason {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Hash for Reason {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A set of cluster events that may make an unschedulable pod schedulable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Events(u8);

impl Events {
    /// The empty set.
    pub const NONE: Self = Self(0);
    /// A node appeared.
    pub const NODE_ADDED: Self = Self(1);
    /// A node's labels changed.
    pub const NODE_LABELS: Self = Self(1 << 1);
    /// A node's taints changed, or it was cordoned or uncordoned.
    pub const NODE_TAINTS: Self = Self(1 << 2);
    /// A node's allocatable resources changed.
    pub const NODE_RESOURCES: Self = Self(1 << 3);
    /// A pod left its node.
    pub const POD_GONE: Self = Self(1 << 4);
    /// A claim, volume or storage class was created or changed.
    pub const VOLUMES: Self = Self(1 << 5);
    /// A pod was placed on a node, or a placed pod's labels changed.
    pub const POD_PLACED: Self = Self(1 << 6);
    /// A placed pod began terminating.
    pub const POD_LEAVING: Self = Self(1 << 7);

    /// The union of both sets.
    #[must_use]
    pub const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether the sets have an event in common.
    pub const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Whether the set is empty.
    pub const fn is_none(self) -> bool {
        self.0 == 0
    }

    /// The bit index of each event in the set, below [`Events::KINDS`].
    pub(crate) fn kinds(self) -> impl Iterator<Item = usize> {
        (0..Self::KINDS).filter(move |kind| self.0 & (1 << kind) != 0)
    }

    /// How many kinds of events there are.
    pub(crate) const KINDS: usize = 8;
}

/// Decides whether a node can run a pod. The result may depend only on the node and on what
/// [equivalent](PodInfo::is_like) pods have in common.
pub trait Filter: Send + Sync {
    /// The plugin's name in Kubernetes.
    fn name(&self) -> &'static str;

    /// Whether the filter can reject any node for this pod. If not, it is skipped.
    fn applies(&self, _pod: &PodInfo) -> bool {
        true
    }

    /// A reason that rules out every node. Called once, before any node is checked.
    fn nowhere(&self, _pod: &PodInfo) -> Option<Reason> {
        None
    }

    /// Appends every reason to reject the node to `reasons`. Appends nothing if the node is
    /// feasible.
    fn filter(&self, pod: &PodInfo, node: &NodeInfo, reasons: &mut Vec<Reason>);

    /// The events that may change the result. They trigger a retry of a rejected pod.
    fn cured_by(&self) -> Events;

    /// Whether evicting pods from a rejected node may make it feasible.
    fn eased_by_eviction(&self, _pod: &PodInfo, _node: &NodeInfo) -> bool {
        false
    }
}

/// A plugin whose result for a node depends on the pods of other nodes. It computes cluster-wide
/// state once per pod, like a `PreFilter` plugin in Kubernetes.
pub trait PreFilter: Send + Sync {
    /// The plugin's name in Kubernetes.
    fn name(&self) -> &'static str;

    /// Computes the state for a pod. Returns `None` if the plugin does not apply to it.
    fn survey<'a>(&self, pod: &'a PodInfo, cache: &'a Cache) -> Option<Box<dyn View + 'a>>;
}

/// The state that a [`PreFilter`] computed for one pod. It filters and scores by topology domain, so
/// nodes with equal values for its topology keys get equal results.
pub trait View {
    /// The topology keys that this view uses.
    fn domains(&self) -> Vec<&str>;

    /// A hash of the pod counts in the node's domains for `labels`. Nodes also get equal results if
    /// their hashes are equal and they share their domains for all other keys.
    fn standing(&self, node: &NodeInfo, labels: &[String]) -> u64;

    /// Appends every reason to reject the node to `reasons`, as if the pods in `gone` had left it.
    fn filter(&self, node: &NodeInfo, gone: &[Arc<PodInfo>], reasons: &mut Vec<Reason>);

    /// The events that may change the result.
    fn cured_by(&self) -> Events;

    /// Whether evicting pods from a rejected node may make it feasible.
    fn eased_by_eviction(&self, node: &NodeInfo) -> bool;

    /// A node's score before normalization.
    fn score(&self, node: &NodeInfo) -> i64;

    /// Maps the scores of all candidates to 0..=[`SCORE_MAX`].
    fn normalize(&self, scores: &mut [i64]);
}

/// Hashes one count for [`View::standing`]. `count` is `None` if the node is in no domain. Callers
/// add the hashes. A count of zero maps to 0, so that a term without matching pods has no effect.
pub(crate) fn standing(what: impl Hash, count: Option<i64>) -> u64 {
    match count {
        Some(0) => 0,
        count => RandomState::with_seeds(5, 6, 7, 8).hash_one((what, count)),
    }
}

/// How a plugin's scores are normalized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scale {
    /// The scores are already between 0 and [`SCORE_MAX`].
    Absolute,
    /// The scores are counts. The largest among the candidates maps to [`SCORE_MAX`].
    MostIsBest,
    /// The scores are counts. 0 maps to [`SCORE_MAX`], and the largest among the candidates to 0.
    LeastIsBest,
}

impl Scale {
    /// Maps `score` to 0..=[`SCORE_MAX`], given the largest score among the candidates.
    pub fn read(self, score: i64, largest: i64) -> i64 {
        let part = if largest > 0 {
            (i128::from(score) * i128::from(SCORE_MAX) / i128::from(largest)) as i64
        } else {
            0
        };
        match self {
            Self::Absolute => score,
            Self::MostIsBest => part,
            Self::LeastIsBest => SCORE_MAX - part,
        }
    }

    /// Normalizes the scores of all candidates.
    pub fn read_all(self, scores: &mut [i64]) {
        if self != Self::Absolute {
            let largest = scores.iter().copied().max().unwrap_or(0);
            for score in scores {
                *score = self.read(*score, largest);
            }
        }
    }
}

/// Scores a feasible node for a pod.
///
/// As with a [`Filter`], the result may depend only on the node and on what
/// [equivalent](PodInfo::is_like) pods have in common, because it is cached until the node changes.
/// On a node that [has](NodeInfo::knows) no pods or images of the workload, it must not depend on
/// which workload the pod belongs to.
pub trait Score: Send + Sync {
    /// The plugin's name in Kubernetes.
    fn name(&self) -> &'static str;

    /// Whether the plugin applies to this pod. If not, it is skipped.
    fn applies(&self, _pod: &PodInfo) -> bool {
        true
    }

    /// A node's score, in the plugin's own units.
    fn score(&self, pod: &PodInfo, node: &NodeInfo) -> i64;

    /// How the scores are normalized.
    fn scale(&self) -> Scale {
        Scale::Absolute
    }
}

/// The plugins of a scheduler, in the order in which they run.
pub struct Plugins {
    /// A node must pass all of these. The cheap ones come first.
    pub filters: Vec<Box<dyn Filter>>,
    /// Plugins that both filter and score, each with its score weight. They run after `filters`.
    pub surveys: Vec<(i64, Box<dyn PreFilter>)>,
    /// Score plugins with their weights.
    pub scores: Vec<(i64, Box<dyn Score>)>,
    /// The percentage of nodes that must be found feasible before the search stops. 0 derives it
    /// from the cluster's size.
    pub sample_percent: usize,
    /// Default spread constraints for pods that have none. See `default_constraints.rs`.
    pub spread: Vec<TopologySpreadConstraint>,
}
