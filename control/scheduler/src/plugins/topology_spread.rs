//! Spreads pods evenly across topology domains:
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/topology-spread-constraints/>.

use std::sync::Arc;

use crate::cache::Cache;
use crate::framework::{Events, PreFilter, Reason, SCORE_MAX, View, standing};
use crate::inter_pod::{Namespaces, Spread};
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::topology_counts::{Counts, Query};

pub(super) struct PodTopologySpread;

/// The score, before normalization, of a node that lacks a topology key.
const NOWHERE: i64 = i64::MAX;

/// One constraint with its current pod counts.
struct Domains<'a> {
    spread: &'a Spread,
    query: Query,
    counts: &'a Counts,
    /// The fewest pods in any domain.
    fewest: i64,
    /// 1 if the pod itself will be counted.
    own: i64,
    /// The score of one more pod in a domain, in thousandths. It grows with the number of domains.
    weight: i64,
}

struct SpreadState<'a> {
    namespaces: &'a Namespaces,
    demanded: Vec<Domains<'a>>,
    preferred: Vec<Domains<'a>>,
}

impl PreFilter for PodTopologySpread {
    fn name(&self) -> &'static str {
        "PodTopologySpread"
    }

    fn survey<'a>(&self, pod: &'a PodInfo, cache: &'a Cache) -> Option<Box<dyn View + 'a>> {
        if pod.company.spread.is_empty() {
            return None;
        }
        let all = |demanded: bool| -> Vec<Domains<'a>> {
            let constraints = pod.company.spread.iter();
            constraints
                .filter(|spread| spread.demanded == demanded)
                .filter_map(|spread| domains(pod, cache, spread))
                .collect()
        };
        Some(Box::new(SpreadState {
            namespaces: cache.namespaces(),
            demanded: all(true),
            preferred: all(false),
        }))
    }
}

fn domains<'a>(pod: &'a PodInfo, cache: &'a Cache, spread: &'a Spread) -> Option<Domains<'a>> {
    let query = Query::of_spread(spread);
    let census = cache.census();
    let counts = census.counts(&query)?;
    let count = census.domains(&spread.term.domain, spread.among.as_ref());
    Some(Domains {
        own: i64::from(query.counts(pod, cache.namespaces())),
        fewest: if count < spread.min_domains {
            0
        } else {
            counts.fewest(count)
        },
        weight: (((count + 2) as f64).ln() * 1000.0) as i64,
        spread,
        query,
        counts,
    })
}

impl View for SpreadState<'_> {
    fn domains(&self) -> Vec<&str> {
        let all = self.demanded.iter().chain(&self.preferred);
        all.map(|domains| &*domains.spread.term.domain).collect()
    }

    fn standing(&self, node: &NodeInfo, labels: &[String]) -> u64 {
        let all = self.demanded.iter().chain(&self.preferred);
        let numbers = all.map(|domains| {
            let label = &*domains.spread.term.domain;
            if !labels.iter().any(|asked| asked == label) {
                return 0;
            }
            let domain = node.facts.labels.get(label);
            let count = domain.map(|domain| domains.counts.at(domain));
            standing(&domains.query, count)
        });
        numbers.fold(0, u64::wrapping_add)
    }

    fn filter(&self, node: &NodeInfo, gone: &[Arc<PodInfo>], reasons: &mut Vec<Reason>) {
        for domains in &self.demanded {
            let Some(domain) = node.facts.labels.get(&*domains.spread.term.domain) else {
                reasons.push(Reason::Fixed(
                    "node(s) didn't match pod topology spread constraints (missing required label)",
                ));
                return;
            };
            let gone = gone
                .iter()
                .filter(|pod| domains.query.counts(pod, self.namespaces));
            let count = domains.counts.at(domain) - gone.count() as i64;
            let skew = count + domains.own - domains.fewest.min(count);
            if skew > domains.spread.max_skew {
                reasons.push(Reason::Fixed(
                    "node(s) didn't match pod topology spread constraints",
                ));
                return;
            }
        }
    }

    fn cured_by(&self) -> Events {
        // A pod placed in another domain can raise the global minimum.
        Events::NODE_ADDED
            .and(Events::NODE_LABELS)
            .and(Events::NODE_TAINTS)
            .and(Events::POD_PLACED)
            .and(Events::POD_LEAVING)
            .and(Events::POD_GONE)
    }

    fn eased_by_eviction(&self, node: &NodeInfo) -> bool {
        let mut demanded = self.demanded.iter();
        demanded.all(|d| node.facts.labels.contains_key(&*d.spread.term.domain))
    }

    fn score(&self, node: &NodeInfo) -> i64 {
        let mut score = 0;
        for domains in &self.preferred {
            let Some(domain) = node.facts.labels.get(&*domains.spread.term.domain) else {
                return NOWHERE;
            };
            score +=
                domains.counts.at(domain) * domains.weight + (domains.spread.max_skew - 1) * 1000;
        }
        score
    }

    /// Fewer pods score higher. Nodes that lack a topology key score 0.
    fn normalize(&self, scores: &mut [i64]) {
        let known = || scores.iter().copied().filter(|score| *score != NOWHERE);
        let (least, most) = (known().min().unwrap_or(0), known().max().unwrap_or(0));
        for score in scores {
            *score = match *score {
                NOWHERE => 0,
                _ if most == 0 => SCORE_MAX,
                score => {
                    let part = i128::from(most + least - score) * i128::from(SCORE_MAX);
                    (part / i128::from(most)) as i64
                }
            };
        }
    }
}
