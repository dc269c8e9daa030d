//! Inter-pod affinity and anti-affinity:
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/assign-pod-node/#inter-pod-affinity-and-anti-affinity>.

use std::sync::Arc;

use crate::cache::Cache;
use crate::framework::{Events, PreFilter, Reason, SCORE_MAX, View, standing};
use crate::inter_pod::{Namespaces, Term};
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::topology_counts::{AffinityKind, Counts, Query};

/// Applies the affinity terms of the incoming pod and those of existing pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InterPodAffinity {
    /// The score weight of an existing pod's required affinity. Preferred terms weigh 1 to 100.
    pub(crate) hard_weight: i64,
    /// If the incoming pod has no preferred terms, the terms of existing pods do not affect scores.
    pub(crate) ignores_others: bool,
}

impl Default for InterPodAffinity {
    fn default() -> Self {
        Self {
            hard_weight: 1,
            ignores_others: false,
        }
    }
}

/// How many pods there are in each domain of a label.
struct DomainCounts<'a> {
    domain: &'a str,
    counts: &'a Counts,
}

impl DomainCounts<'_> {
    /// The count in the node's domain, or `None` if the node lacks the topology key.
    fn at(&self, node: &NodeInfo) -> Option<i64> {
        let domain = node.facts.labels.get(self.domain)?;
        Some(self.counts.at(domain))
    }
}

struct AffinityState<'a> {
    pod: &'a PodInfo,
    namespaces: &'a Namespaces,
    near: Vec<(DomainCounts<'a>, Query)>,
    apart: Vec<(DomainCounts<'a>, Query)>,
    /// Existing pods whose required anti-affinity matches this pod.
    against: Vec<(DomainCounts<'a>, &'a Arc<Term>)>,
    /// Preferred terms of this pod and of existing pods.
    preferred: Vec<(i64, DomainCounts<'a>)>,
}

impl PreFilter for InterPodAffinity {
    fn name(&self) -> &'static str {
        "InterPodAffinity"
    }

    fn survey<'a>(&self, pod: &'a PodInfo, cache: &'a Cache) -> Option<Box<dyn View + 'a>> {
        let (census, company) = (cache.census(), &pod.company);
        let seen = |query: Query, term: &'a Term| {
            let counts = census.counts(&query)?;
            let domain = &*term.domain;
            Some((DomainCounts { domain, counts }, query))
        };
        let near = company.near.iter();
        let near = near.filter_map(|term| seen(Query::all_near(company, term), term));
        let apart = company.apart.iter();
        let apart = apart.filter_map(|term| seen(Query::of_term(term), term));
        let preferred = company.preferred.iter();
        let preferred = preferred
            .filter_map(|(weight, term)| Some((*weight, seen(Query::of_term(term), term)?.0)));
        let mut around = AffinityState {
            pod,
            namespaces: cache.namespaces(),
            near: near.collect(),
            apart: apart.collect(),
            against: Vec::new(),
            preferred: preferred.collect(),
        };
        let ignored = self.ignores_others && company.preferred.is_empty();
        for (opinion, term, counts) in census.about(pod, cache.namespaces()) {
            let domain = &*term.domain;
            let seen = DomainCounts { domain, counts };
            let weight = match opinion {
                AffinityKind::Apart => {
                    around.against.push((seen, term));
                    continue;
                }
                AffinityKind::Near => self.hard_weight,
                AffinityKind::Prefers(weight) => *weight,
            };
            if weight != 0 && !ignored {
                around.preferred.push((weight, seen));
            }
        }
        let silent = around.near.is_empty()
            && around.apart.is_empty()
            && around.against.is_empty()
            && around.preferred.is_empty();
        (!silent).then(|| Box::new(around) as _)
    }
}

impl AffinityState<'_> {
    /// How many of `gone` a query counts.
    fn among(&self, gone: &[Arc<PodInfo>], query: &Query) -> i64 {
        let counted = gone.iter().filter(|pod| query.counts(pod, self.namespaces));
        counted.count() as i64
    }

    /// Whether the node satisfies all required affinity terms.
    fn is_near(&self, node: &NodeInfo, gone: &[Arc<PodInfo>]) -> bool {
        let mut has_all = true;
        for (seen, query) in &self.near {
            let Some(count) = seen.at(node) else {
                return false;
            };
            has_all &= count > self.among(gone, query);
        }
        has_all || self.is_first()
    }

    /// Whether the pod is the first of a group with affinity to itself, and so may go to any
    /// domain. It is not the first if any term already has a match.
    fn is_first(&self) -> bool {
        let mut near = self.near.iter();
        near.all(|(seen, query)| seen.counts.is_empty() && query.counts(self.pod, self.namespaces))
    }
}

impl View for AffinityState<'_> {
    fn domains(&self) -> Vec<&str> {
        let own = self.near.iter().chain(&self.apart).map(|(seen, _)| seen);
        let others = self.against.iter().map(|(seen, _)| seen);
        let preferred = self.preferred.iter().map(|(_, seen)| seen);
        let all = own.chain(others).chain(preferred);
        all.map(|seen| seen.domain).collect()
    }

    fn standing(&self, node: &NodeInfo, labels: &[String]) -> u64 {
        let is_asked = |seen: &DomainCounts<'_>| labels.iter().any(|label| label == seen.domain);
        let near = self.near.iter().filter(|(seen, _)| is_asked(seen));
        let near = near.map(|(seen, query)| standing(("near", query), seen.at(node)));
        let apart = self.apart.iter().filter(|(seen, _)| is_asked(seen));
        let apart = apart.map(|(seen, query)| standing(("apart", query), seen.at(node)));
        let against = self.against.iter().filter(|(seen, _)| is_asked(seen));
        let against = against.map(|(seen, term)| standing(("against", term), seen.at(node)));
        // Only the sum of the preferences affects the score.
        let preferred = self.preferred.iter().filter(|(_, seen)| is_asked(seen));
        let preferred = preferred.map(|(weight, seen)| weight * seen.at(node).unwrap_or(0));
        let numbers = near.chain(apart).chain(against);
        numbers.fold(
            standing("preferred", Some(preferred.sum())),
            u64::wrapping_add,
        )
    }

    fn filter(&self, node: &NodeInfo, gone: &[Arc<PodInfo>], reasons: &mut Vec<Reason>) {
        if !self.is_near(node, gone) {
            reasons.push(Reason::Fixed("node(s) didn't match pod affinity rules"));
            return;
        }
        let mut apart = self.apart.iter();
        if apart.any(|(seen, query)| seen.at(node) > Some(self.among(gone, query))) {
            reasons.push(Reason::Fixed(
                "node(s) didn't match pod anti-affinity rules",
            ));
            return;
        }
        let against = self.against.iter().any(|(seen, term)| {
            let says = |pod: &&Arc<PodInfo>| pod.company.apart.contains(term);
            seen.at(node) > Some(gone.iter().filter(says).count() as i64)
        });
        if against {
            reasons.push(Reason::Fixed(
                "node(s) didn't satisfy existing pods anti-affinity rules",
            ));
        }
    }

    fn cured_by(&self) -> Events {
        let cured = Events::NODE_ADDED.and(Events::NODE_LABELS);
        let cured = if self.near.is_empty() {
            cured
        } else {
            cured.and(Events::POD_PLACED)
        };
        cured.and(Events::POD_GONE)
    }

    /// Eviction cannot satisfy required affinity.
    fn eased_by_eviction(&self, node: &NodeInfo) -> bool {
        self.is_near(node, &[])
    }

    fn score(&self, node: &NodeInfo) -> i64 {
        let scores = self.preferred.iter();
        scores
            .map(|(weight, seen)| weight * seen.at(node).unwrap_or(0))
            .sum()
    }

    fn normalize(&self, scores: &mut [i64]) {
        let (least, most) = (
            scores.iter().copied().min().unwrap_or(0),
            scores.iter().copied().max().unwrap_or(0),
        );
        for score in scores {
            *score = if most > least {
                let part = i128::from(*score - least) * i128::from(SCORE_MAX);
                (part / i128::from(most - least)) as i64
            } else {
                0
            };
        }
    }
}
