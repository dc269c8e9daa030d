//! `nodeSelector` and node affinity:
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/assign-pod-node/>.

use euston_api::placement::NodeTerms;

use crate::framework::{Events, Filter, Reason, Scale, Score};
use crate::node::NodeInfo;
use crate::pod::PodInfo;

pub(super) struct NodeAffinity {
    /// The profile's `addedAffinity`, applied in addition to the pod's own.
    pub(super) added: NodeTerms,
}

/// The reason for a node that does not match. Also used for nodes that were skipped by name.
pub(crate) const MISMATCH: Reason =
    Reason::Fixed("node(s) didn't match Pod's node affinity/selector");

impl Filter for NodeAffinity {
    fn name(&self) -> &'static str {
        "NodeAffinity"
    }

    fn applies(&self, pod: &PodInfo) -> bool {
        pod.nodes.demands_anything() || self.added.demands_anything()
    }

    fn filter(&self, pod: &PodInfo, node: &NodeInfo, reasons: &mut Vec<Reason>) {
        if !self.added.matches(&node.facts.name, &node.facts.labels) {
            reasons.push(Reason::Fixed(
                "node(s) didn't match scheduler-enforced node affinity",
            ));
        } else if !pod.nodes.matches(&node.facts.name, &node.facts.labels) {
            reasons.push(MISMATCH);
        }
    }

    fn cured_by(&self) -> Events {
        Events::NODE_ADDED.and(Events::NODE_LABELS)
    }
}

impl Score for NodeAffinity {
    fn name(&self) -> &'static str {
        "NodeAffinity"
    }

    fn applies(&self, pod: &PodInfo) -> bool {
        pod.nodes.prefers_anything() || self.added.prefers_anything()
    }

    fn score(&self, pod: &PodInfo, node: &NodeInfo) -> i64 {
        let preference = |terms: &NodeTerms| terms.preference(&node.facts.name, &node.facts.labels);
        preference(&pod.nodes) + preference(&self.added)
    }

    fn scale(&self) -> Scale {
        Scale::MostIsBest
    }
}
