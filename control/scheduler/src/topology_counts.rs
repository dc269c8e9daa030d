//! Counts of matching pods per topology domain, for pod affinity and topology spread.
//!
//! A count is computed on first use by scanning all pods. It is then updated incrementally, so the
//! next pod of the same workload needs only a lookup. All counts are dropped when a node that has
//! pods is added, removed or relabelled, and are recomputed on demand.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use ahash::{HashMap, RandomState};

use crate::inter_pod::{Among, InterPodConstraints, Namespaces, PodSelector, Spread, Term};
use crate::node::NodeFacts;
use crate::pod::PodInfo;

/// Maximum number of cached counts, chosen to exceed the number of concurrent rollouts. At the
/// limit, all counts are dropped.
const TALLIES_MAX: usize = 1024;

/// Which pods are counted, in which domains.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Query {
    /// A pod must match all of these.
    pub who: Vec<PodSelector>,
    /// Excludes terminating pods.
    pub staying: bool,
    /// The topology key.
    pub domain: Arc<str>,
    /// Only on these nodes.
    pub among: Option<Arc<Among>>,
}

impl Query {
    /// Counts the pods that match a term.
    pub fn of_term(term: &Term) -> Self {
        Self {
            who: vec![term.who.clone()],
            staying: false,
            domain: Arc::clone(&term.domain),
            among: None,
        }
    }

    /// Counts the pods that match all required affinity terms, in the domains of one term. As in
    /// Kubernetes, a single pod must satisfy every term.
    pub fn all_near(company: &InterPodConstraints, term: &Term) -> Self {
        Self {
            who: company.near.iter().map(|term| term.who.clone()).collect(),
            staying: false,
            domain: Arc::clone(&term.domain),
            among: None,
        }
    }

    /// Pods that a spread constraint counts.
    pub fn of_spread(spread: &Spread) -> Self {
        Self {
            staying: true,
            among: spread.among.clone(),
            ..Self::of_term(&spread.term)
        }
    }

    pub fn counts(&self, pod: &PodInfo, namespaces: &Namespaces) -> bool {
        !(self.staying && pod.leaving)
            && self
                .who
                .iter()
                .all(|who| who.includes(&pod.key.namespace, &pod.labels, namespaces))
    }
}

fn includes(among: Option<&Among>, node: &NodeFacts) -> bool {
    let taints = node.taints.iter().map(|taint| &taint.taint);
    among.is_none_or(|among| among.includes(&node.name, &node.labels, taints))
}

/// The kind of affinity term that an existing pod applies to incoming pods.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum AffinityKind {
    /// Required anti-affinity.
    Apart,
    /// Required affinity.
    Near,
    /// Preferred affinity (positive weight) or anti-affinity (negative weight).
    Prefers(i64),
}

/// Pod counts by domain.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    by_domain: HashMap<String, u32>,
    /// The number of domains with each pod count. Empty domains are omitted.
    levels: BTreeMap<u32, usize>,
}

impl Counts {
    /// The number of pods in a domain.
    pub fn at(&self, domain: &str) -> i64 {
        i64::from(self.by_domain.get(domain).copied().unwrap_or(0))
    }

    /// Whether no domain has a pod.
    pub fn is_empty(&self) -> bool {
        self.by_domain.is_empty()
    }

    /// The minimum pod count over all domains, given that there are `domains` of them.
    pub fn fewest(&self, domains: usize) -> i64 {
        let least = self.levels.first_key_value();
        match least {
            Some((count, _)) if self.by_domain.len() >= domains => i64::from(*count),
            _ => 0,
        }
    }

    fn change(&mut self, node: &NodeFacts, domain: &str, came: bool) {
        let Some(value) = node.labels.get(domain) else {
            return;
        };
        let before = self.by_domain.get(value).copied().unwrap_or(0);
        let after = step(before, came);
        if after == 0 {
            self.by_domain.remove(value);
        } else if let Some(count) = self.by_domain.get_mut(value) {
            *count = after;
        } else {
            self.by_domain.insert(value.clone(), after);
        }
        if before > 0
            && let Some(domains) = self.levels.get_mut(&before)
        {
            *domains -= 1;
            if *domains == 0 {
                self.levels.remove(&before);
            }
        }
        if after > 0 {
            *self.levels.entry(after).or_insert(0) += 1;
        }
    }
}

fn step(count: u32, up: bool) -> u32 {
    if up {
        count + 1
    } else {
        count.saturating_sub(1)
    }
}

struct QueryCounts {
    query: Query,
    counts: Counts,
}

type Held = HashMap<(AffinityKind, Arc<Term>), Counts>;

/// The values that a label has.
#[derive(Default)]
struct Domains {
    values: HashSet<String, RandomState>,
    /// How many nodes have the label.
    nodes: usize,
}

/// All cached counts.
#[derive(Default)]
pub(crate) struct TopologyCounts {
    tallies: Vec<QueryCounts>,
    by_query: HashMap<Query, usize>,
    /// Indexes into `tallies` by namespace. Queries that span namespaces use the empty name.
    by_namespace: HashMap<Arc<str>, Vec<usize>>,
    /// Affinity terms of existing pods, by target namespace. Terms that span namespaces use the
    /// empty name.
    held: HashMap<Arc<str>, Held>,
    /// The values of a label, among some nodes or all.
    domains: HashMap<(Arc<str>, Option<Arc<Among>>), Domains>,
    /// Whether `held` is complete.
    heard: bool,
}

/// The index keys that can hold entries for a pod: its namespace and the empty name.
fn places(pod: &PodInfo) -> [&str; 2] {
    [&pod.key.namespace, ""]
}

fn opinions(pod: &PodInfo) -> impl Iterator<Item = (AffinityKind, &Arc<Term>)> {
    let company = &pod.company;
    let apart = company.apart.iter().map(|term| (AffinityKind::Apart, term));
    let near = company.near.iter();
    let near = near.map(|term| (AffinityKind::Near, term));
    let preferred = company.preferred.iter();
    let preferred = preferred.map(|(weight, term)| (AffinityKind::Prefers(*weight), term));
    apart.chain(near).chain(preferred)
}

impl TopologyCounts {
    /// Updates the counts when a pod is added to a node or removed from it.
    pub fn change(&mut self, pod: &PodInfo, node: &NodeFacts, came: bool, namespaces: &Namespaces) {
        for place in places(pod) {
            let Some(concerned) = self.by_namespace.get(place) else {
                continue;
            };
            for &at in concerned {
                let tally = &mut self.tallies[at];
                if tally.query.counts(pod, namespaces)
                    && includes(tally.query.among.as_deref(), node)
                {
                    tally.counts.change(node, &tally.query.domain, came);
                }
            }
        }
        if self.heard && pod.company.is_heard() {
            self.hear(pod, node, came);
        }
    }

    fn hear(&mut self, pod: &PodInfo, node: &NodeFacts, came: bool) {
        for (opinion, term) in opinions(pod) {
            let place = term.who.only_namespace().cloned();
            let held = self.held.entry(place.unwrap_or_default()).or_default();
            let key = (opinion, Arc::clone(term));
            let counts = held.entry(key.clone()).or_default();
            counts.change(node, &term.domain, came);
            if counts.is_empty() {
                held.remove(&key);
            }
        }
    }

    /// Drops everything. Called when a namespace or a node with pods changes.
    pub fn forget(&mut self) {
        *self = Self::default();
    }

    /// Computes the missing counts by scanning all placed pods.
    pub fn prepare<'a, I>(
        &mut self,
        queries: impl Iterator<Item = Query>,
        namespaces: &Namespaces,
        pods: impl Fn() -> I,
    ) where
        I: Iterator<Item = (&'a PodInfo, &'a NodeFacts)>,
    {
        if !self.heard {
            self.heard = true;
            for (pod, node) in pods() {
                if pod.company.is_heard() {
                    self.hear(pod, node, true);
                }
            }
        }
        let queries: Vec<Query> = queries.collect();
        if self.tallies.len() + queries.len() > TALLIES_MAX {
            self.tallies.clear();
            self.by_query.clear();
            self.by_namespace.clear();
            self.domains.clear();
        }
        for query in queries {
            if self.by_query.contains_key(&query) {
                continue;
            }
            let mut counts = Counts::default();
            for (pod, node) in pods() {
                if query.counts(pod, namespaces) && includes(query.among.as_deref(), node) {
                    counts.change(node, &query.domain, true);
                }
            }
            let at = self.tallies.len();
            let only = query
                .who
                .iter()
                .find_map(PodSelector::only_namespace)
                .cloned();
            let place = self.by_namespace.entry(only.unwrap_or_default());
            place.or_default().push(at);
            self.by_query.insert(query.clone(), at);
            self.tallies.push(QueryCounts { query, counts });
        }
    }

    /// Collects the values of a label on all nodes, or on those in `among`, unless already cached.
    pub fn know_domains<'a>(
        &mut self,
        label: &Arc<str>,
        among: Option<&Arc<Among>>,
        nodes: impl Iterator<Item = &'a NodeFacts>,
    ) {
        let key = (Arc::clone(label), among.cloned());
        self.domains.entry(key).or_insert_with(|| {
            let mut domains = Domains::default();
            for node in nodes.filter(|node| includes(among.map(|among| &**among), node)) {
                if let Some(value) = node.labels.get(label.as_ref()) {
                    domains.nodes += 1;
                    if !domains.values.contains(value) {
                        domains.values.insert(value.clone());
                    }
                }
            }
            domains
        });
    }

    /// Drops the cached domains but keeps the pod counts. Called when a node without pods changes.
    pub fn forget_domains(&mut self) {
        self.domains.clear();
    }

    /// Whether counts depend on the taints of nodes.
    pub fn heeds_taints(&self) -> bool {
        let mut among = (self.tallies.iter()).filter_map(|tally| tally.query.among.as_ref());
        among.any(|among| among.heeds_taints())
    }

    fn known_domains(&self, label: &Arc<str>, among: Option<&Arc<Among>>) -> Option<&Domains> {
        self.domains.get(&(Arc::clone(label), among.cloned()))
    }

    /// How many values a label has, among some nodes or all.
    pub fn domains(&self, label: &Arc<str>, among: Option<&Arc<Among>>) -> usize {
        let known = self.known_domains(label, among);
        known.map_or(0, |domains| domains.values.len())
    }

    /// Whether the label has at least `many` values and is unique per node, like a host name.
    pub fn tells_apart(&self, label: &str, many: usize) -> bool {
        let known = self.known_domains(&label.into(), None);
        known.is_some_and(|known| known.values.len() >= many && known.values.len() == known.nodes)
    }

    /// The counts for a prepared query.
    pub fn counts(&self, query: &Query) -> Option<&Counts> {
        let at = self.by_query.get(query)?;
        Some(&self.tallies[*at].counts)
    }

    /// The affinity terms of existing pods that match `pod`, with those pods' counts per domain.
    pub fn about<'a>(
        &'a self,
        pod: &'a PodInfo,
        namespaces: &'a Namespaces,
    ) -> impl Iterator<Item = (&'a AffinityKind, &'a Arc<Term>, &'a Counts)> {
        places(pod)
            .into_iter()
            .filter_map(|place| self.held.get(place))
            .flatten()
            .filter(|((_, term), _)| {
                term.who
                    .includes(&pod.key.namespace, &pod.labels, namespaces)
            })
            .map(|((opinion, term), counts)| (opinion, term, counts))
    }
}
