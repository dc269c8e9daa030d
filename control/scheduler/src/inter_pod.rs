//! A pod's inter-pod affinity and topology spread constraints, parsed once per pod. See
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/assign-pod-node/> and
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/topology-spread-constraints/>.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use ahash::HashMap;
use euston_api::placement::{NodeTerms, is_tolerated};
use euston_api::selector::{LabelSelector, Operator, Requirement};
use k8s_openapi::api::core::v1::{
    PodAffinityTerm, PodSpec, Taint, Toleration, TopologySpreadConstraint,
};

type Labels = BTreeMap<String, String>;

/// The labels of each namespace.
pub type Namespaces = HashMap<Arc<str>, Labels>;

/// Selects pods by namespace and labels.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PodSelector {
    /// Namespaces listed by name, in addition to those that [`like`](Self::like) selects.
    pub namespaces: BTreeSet<Arc<str>>,
    /// The namespace selector.
    pub like: Option<LabelSelector>,
    /// The pod selector.
    pub selector: LabelSelector,
}

impl PodSelector {
    /// Whether a pod with this namespace and these labels matches.
    pub fn includes(&self, namespace: &str, labels: &Labels, namespaces: &Namespaces) -> bool {
        self.includes_namespace(namespace, namespaces) && self.selector.matches(labels)
    }

    fn includes_namespace(&self, namespace: &str, namespaces: &Namespaces) -> bool {
        self.namespaces.contains(namespace)
            || self.like.as_ref().is_some_and(|like| {
                like.is_everything() || namespaces.get(namespace).is_some_and(|l| like.matches(l))
            })
    }

    /// The namespace, if only one can match.
    pub fn only_namespace(&self) -> Option<&Arc<str>> {
        match (&self.like, self.namespaces.len()) {
            (None, 1) => self.namespaces.first(),
            _ => None,
        }
    }
}

/// A pod selector with a topology key. Nodes with the same value for the key form a domain.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Term {
    /// The pods that the term matches.
    pub who: PodSelector,
    /// The node label named by `topologyKey`.
    pub domain: Arc<str>,
}

/// A topology spread constraint.
#[derive(Clone, Debug, PartialEq)]
pub struct Spread {
    /// The pods to count and the topology key.
    pub term: Term,
    /// How many more pods a domain may have than the emptiest one.
    pub max_skew: i64,
    /// With fewer domains than this, the global minimum is taken as 0.
    pub min_domains: usize,
    /// True for `DoNotSchedule`, false for a preference.
    pub demanded: bool,
    /// The eligible nodes, which define the domains and whose pods are counted. `None` means all
    /// nodes that have the topology key.
    pub among: Option<Arc<Among>>,
}

/// The nodes that are eligible for a spread constraint.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Among {
    /// Required labels: the topology keys of all the pod's constraints with the same
    /// `whenUnsatisfiable`.
    labels: BTreeSet<Arc<str>>,
    /// If set, nodes must match the pod's node selector and affinity.
    allowed: Option<NodeTerms>,
    /// If set, nodes may have only tolerated taints.
    tolerations: Option<Vec<Toleration>>,
}

// No field holds a float, so equality is reflexive.
impl Eq for Among {}

impl Hash for Among {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.labels.hash(state);
    }
}

impl Among {
    /// Whether a node is eligible.
    pub fn includes<'a>(
        &self,
        name: &str,
        labels: &Labels,
        mut taints: impl Iterator<Item = &'a Taint>,
    ) -> bool {
        let tolerated = |taint: &Taint, tolerations: &[Toleration]| {
            taint.effect == "PreferNoSchedule" || is_tolerated(taint, tolerations)
        };
        self.labels
            .iter()
            .all(|label| labels.contains_key(&**label))
            && self
                .allowed
                .as_ref()
                .is_none_or(|allowed| allowed.matches(name, labels))
            && self
                .tolerations
                .as_ref()
                .is_none_or(|tolerations| taints.all(|taint| tolerated(taint, tolerations)))
    }

    /// Whether a node's taints matter.
    pub fn heeds_taints(&self) -> bool {
        self.tolerations.is_some()
    }
}

/// All inter-pod constraints of a pod.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct InterPodConstraints {
    /// Required affinity terms.
    pub near: Vec<Arc<Term>>,
    /// Required anti-affinity terms.
    pub apart: Vec<Arc<Term>>,
    /// Preferred terms with their weights, which are negative for anti-affinity.
    pub preferred: Vec<(i64, Arc<Term>)>,
    /// Topology spread constraints.
    pub spread: Vec<Spread>,
}

impl InterPodConstraints {
    /// Reads `affinity` and `topologySpreadConstraints`.
    pub fn of_pod(namespace: &str, labels: &Labels, spec: &PodSpec) -> Self {
        let affinity = spec.affinity.as_ref();
        let (near, apart) = (
            affinity.and_then(|a| a.pod_affinity.as_ref()),
            affinity.and_then(|a| a.pod_anti_affinity.as_ref()),
        );
        let term = |term: &PodAffinityTerm| Arc::new(Term::compile(namespace, labels, term));
        let required = |terms: Option<&Vec<PodAffinityTerm>>| {
            terms.into_iter().flatten().map(term).collect::<Vec<_>>()
        };
        let likes = near.and_then(|a| {
            a.preferred_during_scheduling_ignored_during_execution
                .as_ref()
        });
        let dislikes = apart.and_then(|a| {
            a.preferred_during_scheduling_ignored_during_execution
                .as_ref()
        });
        let likes = likes.into_iter().flatten().map(|p| (1, p));
        let dislikes = dislikes.into_iter().flatten().map(|p| (-1, p));
        let preferred = likes
            .chain(dislikes)
            .map(|(sign, p)| (sign * i64::from(p.weight), term(&p.pod_affinity_term)))
            .collect();
        let spread = spec.topology_spread_constraints.iter().flatten();
        Self {
            near: required(near.and_then(|a| {
                a.required_during_scheduling_ignored_during_execution
                    .as_ref()
            })),
            apart: required(apart.and_then(|a| {
                a.required_during_scheduling_ignored_during_execution
                    .as_ref()
            })),
            preferred,
            spread: spread
                .map(|constraint| Spread::compile(namespace, labels, constraint, spec))
                .collect(),
        }
    }

    /// The terms of all constraints.
    pub fn terms(&self) -> impl Iterator<Item = &Term> {
        let required = self.near.iter().chain(&self.apart);
        let preferred = self.preferred.iter().map(|(_, term)| term);
        let spread = self.spread.iter().map(|spread| &spread.term);
        required.chain(preferred).map(|term| &**term).chain(spread)
    }

    /// Whether the pod has affinity terms, which also affect the scheduling of other pods.
    pub fn is_heard(&self) -> bool {
        !(self.near.is_empty() && self.apart.is_empty() && self.preferred.is_empty())
    }
}

/// Extends `selector` with the pod's own label values: keys in `same` must match them, and keys in
/// `other` must not.
fn with_own(
    mut selector: LabelSelector,
    labels: &Labels,
    same: Option<&Vec<String>>,
    other: Option<&Vec<String>>,
) -> LabelSelector {
    let same = same.into_iter().flatten().map(|key| (key, Operator::In));
    let other = other
        .into_iter()
        .flatten()
        .map(|key| (key, Operator::NotIn));
    for (key, operator) in same.chain(other) {
        // Keys that the pod does not have are ignored, as in Kubernetes.
        if let Some(value) = labels.get(key)
            && let Ok(requirement) = Requirement::new(key, operator, [value.clone()].into())
        {
            selector = selector.and(requirement);
        }
    }
    selector
}

impl Term {
    fn compile(namespace: &str, labels: &Labels, term: &PodAffinityTerm) -> Self {
        // The API server rejects invalid selectors. One that gets here matches nothing.
        let read = |selector| LabelSelector::from_api(selector).unwrap_or(LabelSelector::nothing());
        let like = term.namespace_selector.as_ref().map(|s| read(Some(s)));
        let mut namespaces: BTreeSet<Arc<str>> = term
            .namespaces
            .iter()
            .flatten()
            .map(|name| name.as_str().into())
            .collect();
        if namespaces.is_empty() && like.is_none() {
            namespaces.insert(namespace.into());
        }
        let selector = with_own(
            read(term.label_selector.as_ref()),
            labels,
            term.match_label_keys.as_ref(),
            term.mismatch_label_keys.as_ref(),
        );
        Self {
            who: PodSelector {
                namespaces,
                like,
                selector,
            },
            domain: term.topology_key.as_str().into(),
        }
    }
}

impl Spread {
    fn compile(
        namespace: &str,
        labels: &Labels,
        constraint: &TopologySpreadConstraint,
        spec: &PodSpec,
    ) -> Self {
        let selector = LabelSelector::from_api(constraint.label_selector.as_ref())
            .unwrap_or(LabelSelector::nothing());
        let selector = with_own(selector, labels, constraint.match_label_keys.as_ref(), None);
        Self {
            term: Term {
                who: PodSelector {
                    namespaces: [namespace.into()].into(),
                    like: None,
                    selector,
                },
                domain: constraint.topology_key.as_str().into(),
            },
            max_skew: i64::from(constraint.max_skew),
            min_domains: usize::try_from(constraint.min_domains.unwrap_or(1)).unwrap_or(1),
            demanded: is_demanded(constraint),
            among: among(constraint, spec),
        }
    }
}

fn is_demanded(constraint: &TopologySpreadConstraint) -> bool {
    constraint.when_unsatisfiable != "ScheduleAnyway"
}

/// The eligible nodes for a constraint, derived from its policies and the pod's other constraints.
fn among(constraint: &TopologySpreadConstraint, spec: &PodSpec) -> Option<Arc<Among>> {
    let honors =
        |policy: &Option<String>, default: &str| policy.as_deref().unwrap_or(default) == "Honor";
    let others = spec.topology_spread_constraints.iter().flatten();
    let others = others.filter(|other| is_demanded(other) == is_demanded(constraint));
    let allowed =
        honors(&constraint.node_affinity_policy, "Honor").then(|| NodeTerms::of_pod(spec));
    let among = Among {
        labels: others
            .filter(|other| other.topology_key != constraint.topology_key)
            .map(|other| other.topology_key.as_str().into())
            .collect(),
        allowed: allowed.filter(NodeTerms::demands_anything),
        tolerations: honors(&constraint.node_taints_policy, "Ignore")
            .then(|| spec.tolerations.clone().unwrap_or_default()),
    };
    (among != Among::default()).then(|| Arc::new(among))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        let pairs = pairs.iter().map(|(k, v)| ((*k).into(), (*v).into()));
        pairs.collect()
    }

    #[test]
    fn a_term_means_pods_by_namespace_and_labels() {
        let namespaces: Namespaces = [
            (Arc::from("own"), labels(&[])),
            (Arc::from("shop"), labels(&[("team", "sweets")])),
        ]
        .into_iter()
        .collect();
        let mine = labels(&[("app", "web"), ("hash", "1")]);
        let web = json!({"matchLabels": {"app": "web"}});
        for (term, expect) in [
            // Expected matches: web pods with hash 1 and 2 in `own`, then one in `shop`.
            (json!({"labelSelector": web}), [true, true, false]),
            (json!({}), [false; 3]),
            (json!({"labelSelector": {}}), [true, true, false]),
            (
                json!({"labelSelector": web, "namespaces": ["shop"]}),
                [false, false, true],
            ),
            (
                json!({"labelSelector": web, "namespaceSelector": {}}),
                [true; 3],
            ),
            (
                json!({"labelSelector": web, "namespaceSelector": {"matchLabels": {"team": "sweets"}}}),
                [false, false, true],
            ),
            (
                json!({"labelSelector": web, "namespaces": ["own"], "namespaceSelector": {"matchLabels": {"team": "sweets"}}}),
                [true; 3],
            ),
            (
                json!({"labelSelector": web, "matchLabelKeys": ["hash", "none"]}),
                [true, false, false],
            ),
            (
                json!({"labelSelector": web, "mismatchLabelKeys": ["hash"]}),
                [false, true, false],
            ),
        ] {
            let mut value: Value = term.clone();
            value["topologyKey"] = json!("zone");
            let read: PodAffinityTerm = serde_json::from_value(value).unwrap();
            let read = Term::compile("own", &mine, &read);
            let includes = |namespace, hash| {
                let labels = labels(&[("app", "web"), ("hash", hash)]);
                read.who.includes(namespace, &labels, &namespaces)
            };
            let found = [
                includes("own", "1"),
                includes("own", "2"),
                includes("shop", "1"),
            ];
            assert_eq!(found, expect, "{term}");
        }
    }
}
