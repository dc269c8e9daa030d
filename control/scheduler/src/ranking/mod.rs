//! Cached rankings of nodes for groups of equivalent pods.
//!
//! Many pods have the same requirements, and placing one changes only one node. After a few such
//! pods have been placed by scanning, all nodes are ranked for them, and from then on only changed
//! nodes are evaluated again. A decision then costs the same with ten nodes as with five thousand,
//! and finds the best of all nodes instead of the best of a sample.
//!
//! Workloads with equal requirements differ only on their home nodes: those that have their pods or
//! images ([`NodeInfo::knows`](crate::NodeInfo::knows)). Each workload has a ranking of its few
//! home nodes, and uses a shared ranking (`for_strangers`) for the rest. A workload ranks all nodes
//! itself if a large share of them are home nodes, or if it has per-node inter-pod constraints.

mod order;
#[cfg(test)]
mod tests;

use ahash::{HashMap, HashMapExt, RandomState};

use crate::cache::Cache;
use crate::cycle::{Diagnosis, Views};
use crate::framework::{Plugins, Reason, Scale};
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::random::Random;
use order::{First, Labels, NodeEvaluator, Order};

/// The maximum number of shared rankings. One is needed per combination of requirements among
/// workloads that scale up concurrently, and takes about 500 KB for 5,000 nodes. Both kinds of
/// ranking evict the least recently used entry.
const FOR_STRANGERS_MAX: usize = 32;
/// The maximum number of per-workload rankings. Most contain only a few nodes.
const OF_WORKLOADS_MAX: usize = 64;
/// A workload ranks all nodes itself if more than 1/`FEW` of them are home nodes.
const FEW: usize = 2;
/// A label that is unique per node is treated as a host name if it has at least this many values.
/// With fewer, each value can have its own tier.
const NAMES_MIN: usize = 32;
/// The maximum number of pod classes whose scan cost is tracked. At the limit, all are dropped.
const SORTS_MAX: usize = 4096;

/// The nodes that a ranking covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    All,
    /// The nodes that have pods or images of the workload.
    Home,
}

struct Ranking {
    sort: u64,
    /// A representative pod.
    like: PodInfo,
    /// The topology keys of the pod's views.
    labels: Labels,
    scope: Scope,
    /// The last journal entry applied. `None` before the first update.
    seen: Option<u64>,
    /// The number of the decision that last used this ranking.
    asked: u64,
    order: Order,
    /// Why no node was feasible, as of `seen`.
    refusal: Option<Diagnosis>,
}

impl Ranking {
    fn new(sort: u64, like: PodInfo, labels: Labels, scope: Scope) -> Self {
        Self {
            sort,
            like,
            labels,
            scope,
            seen: None,
            asked: 0,
            order: Order::new(),
            refusal: None,
        }
    }

    /// Evaluates the changed nodes again. Returns `None` if there are too many tiers.
    fn catch_up(&mut self, cache: &Cache, judge: &mut NodeEvaluator<'_>) -> Option<()> {
        let (nodes, journal) = (cache.nodes(), cache.journal());
        let news = self.seen.and_then(|seen| journal.since(seen));
        let few = news.filter(|news| news.len() < nodes.len());
        if self.seen != Some(journal.last()) {
            self.refusal = None;
        }
        self.seen = Some(journal.last());
        match few {
            Some(news) => {
                for at in news {
                    self.look(at, nodes, judge)?;
                }
            }
            None => self.begin(cache, judge)?,
        }
        if self.scope == Scope::Home && self.order.len() * FEW > nodes.len() {
            self.scope = Scope::All;
            self.begin(cache, judge)?;
        }
        Some(())
    }

    /// Ranks all nodes in scope from scratch.
    fn begin(&mut self, cache: &Cache, judge: &mut NodeEvaluator<'_>) -> Option<()> {
        self.order.clear();
        let nodes = cache.nodes();
        match self.scope {
            Scope::All => (0..nodes.len()).try_for_each(|at| self.look(at, nodes, judge)),
            Scope::Home => {
                let home: Vec<usize> = cache.familiar_to(&self.like).collect();
                home.into_iter()
                    .try_for_each(|at| self.look(at, nodes, judge))
            }
        }
    }

    fn look(&mut self, at: usize, nodes: &[NodeInfo], judge: &mut NodeEvaluator<'_>) -> Option<()> {
        let (index, node) = (u32::try_from(at).ok()?, &nodes[at]);
        if self.scope == Scope::Home && !node.knows(&self.like) {
            self.order.remove(index);
            return Some(());
        }
        self.order
            .place(index, node, &self.like, &self.labels, judge)
    }
}

/// A bounded set of rankings that evicts the least recently used one.
struct RankingCache {
    all: Vec<Ranking>,
    max: usize,
}

impl RankingCache {
    fn new(max: usize) -> Self {
        Self {
            all: Vec::new(),
            max,
        }
    }

    fn position(
        &self,
        sort: u64,
        labels: &Labels,
        is_for: impl Fn(&PodInfo) -> bool,
    ) -> Option<usize> {
        self.all
            .iter()
            .position(|r| r.sort == sort && r.labels == *labels && is_for(&r.like))
    }

    fn put(&mut self, ranking: Ranking) {
        if self.all.len() == self.max {
            let oldest = self.all.iter().enumerate().min_by_key(|(_, r)| r.asked);
            if let Some((at, _)) = oldest {
                self.all.swap_remove(at);
            }
        }
        self.all.push(ranking);
    }
}

/// The result of a ranking lookup.
pub(crate) enum RankingLookup {
    /// The best node's position.
    Best(usize),
    /// No node is feasible.
    Nowhere(Diagnosis),
    /// No cached result. The caller must scan the nodes.
    Nothing,
}

/// The rankings of one scheduler, for one cache.
pub(crate) struct Rankings {
    for_strangers: RankingCache,
    of_workloads: RankingCache,
    /// The number of nodes scanned for each pod class that has no ranking. Once it reaches the
    /// cluster's size, a ranking would have cost no more, and one is built.
    spent: HashMap<u64, usize>,
    hasher: RandomState,
    decisions: u64,
    // Scratch buffers, reused to avoid allocation.
    reasons: Vec<Reason>,
    relative: Vec<i64>,
}

impl Default for Rankings {
    fn default() -> Self {
        Self {
            for_strangers: RankingCache::new(FOR_STRANGERS_MAX),
            of_workloads: RankingCache::new(OF_WORKLOADS_MAX),
            spent: HashMap::new(),
            // Fixed seeds are safe: a hash only finds candidates, which are then compared in full.
            hasher: RandomState::with_seeds(1, 2, 3, 4),
            decisions: 0,
            reasons: Vec::new(),
            relative: Vec::new(),
        }
    }
}

impl Rankings {
    /// The hash that identifies a shared ranking, from the fields most likely to differ.
    fn sort_abroad(&self, pod: &PodInfo) -> u64 {
        let asks = (pod.requests.cpu_milli, pod.requests.memory);
        self.hasher.hash_one(asks)
    }

    fn sort(&self, pod: &PodInfo) -> u64 {
        self.hasher
            .hash_one((&pod.owner, self.sort_abroad(pod), &pod.images))
    }

    /// Looks up the best node for a pod, building or updating its rankings as needed.
    pub fn ask(
        &mut self,
        pod: &PodInfo,
        views: &Views<'_>,
        cache: &Cache,
        plugins: &Plugins,
        random: &mut Random,
    ) -> RankingLookup {
        self.decisions += 1;
        let labels = labels(views, cache);
        let own = self.own(pod, &labels);
        let own = own.map(|at| self.of_workloads.all.swap_remove(at));
        let mut abroad = None;
        let mut own = match own {
            Some(own) if own.scope == Scope::All => own,
            own => {
                // Build the missing ranking if past scans justify its cost.
                let is_whole = !labels.single.is_empty();
                let ranking = match is_whole {
                    true => self.paid_for(self.sort(pod), cache).map(|()| None),
                    false => self.for_stranger(pod, &labels, cache).map(Some),
                };
                let Some(for_stranger) = ranking else {
                    return RankingLookup::Nothing;
                };
                abroad = for_stranger;
                let scope = if is_whole { Scope::All } else { Scope::Home };
                own.unwrap_or_else(|| {
                    Ranking::new(self.sort(pod), pod.clone(), labels.clone(), scope)
                })
            }
        };
        let mut judge = NodeEvaluator {
            plugins,
            views,
            random,
            reasons: &mut self.reasons,
            relative: &mut self.relative,
        };
        if let Some(abroad) = &mut abroad {
            abroad.asked = self.decisions;
            if abroad.catch_up(cache, &mut judge).is_none() {
                return RankingLookup::Nothing;
            }
        }
        own.asked = self.decisions;
        let is_ranked = own.catch_up(cache, &mut judge).is_some();
        let best = is_ranked.then(|| {
            let home = &own.order;
            let strangers = abroad.iter().filter(|_| own.scope == Scope::Home);
            let strangers =
                strangers.flat_map(move |abroad| abroad.order.firsts(move |at| home.has(at)));
            let firsts = home.firsts(|_| false).chain(strangers).collect();
            best(
                pod,
                firsts,
                plugins,
                views,
                cache.nodes(),
                &mut self.reasons,
            )
        });
        if let Some(abroad) = abroad {
            self.for_strangers.put(abroad);
        }
        let Some(best) = best else {
            return RankingLookup::Nothing;
        };
        let known = match (best, &own.refusal) {
            (Some(at), _) => RankingLookup::Best(at),
            (None, Some(why)) => RankingLookup::Nowhere(why.clone()),
            (None, None) => RankingLookup::Nothing,
        };
        self.of_workloads.put(own);
        known
    }

    /// The position of the workload's ranking, if it has one.
    fn own(&self, pod: &PodInfo, labels: &Labels) -> Option<usize> {
        // With per-node topology keys, the ranking also depends on the pod's inter-pod constraints.
        let same_company = |like: &PodInfo| labels.single.is_empty() || like.company == pod.company;
        let is_for = |like: &PodInfo| like.is_like(pod) && same_company(like);
        self.of_workloads.position(self.sort(pod), labels, is_for)
    }

    /// The shared ranking for pods with these requirements. `None` if it is not yet worth building.
    fn for_stranger(&mut self, pod: &PodInfo, labels: &Labels, cache: &Cache) -> Option<Ranking> {
        let sort = self.sort_abroad(pod);
        let is_for = |like: &PodInfo| like.is_like_abroad(pod);
        if let Some(at) = self.for_strangers.position(sort, labels, is_for) {
            return Some(self.for_strangers.all.swap_remove(at));
        }
        self.paid_for(sort, cache)?;
        let like = pod.stranger();
        Some(Ranking::new(sort, like, labels.clone(), Scope::All))
    }

    /// Returns `Some` and resets the count if past scans cost at least as much as ranking all
    /// nodes.
    fn paid_for(&mut self, sort: u64, cache: &Cache) -> Option<()> {
        let spent = self.spent.get(&sort);
        spent.filter(|spent| **spent >= cache.nodes().len())?;
        self.spent.remove(&sort);
        Some(())
    }

    /// Records a scan of `nodes` nodes for a pod. `refusal` is the diagnosis if none was feasible.
    pub fn looked(
        &mut self,
        pod: &PodInfo,
        views: &Views<'_>,
        cache: &Cache,
        nodes: usize,
        refusal: Option<&Diagnosis>,
    ) {
        let labels = labels(views, cache);
        if let Some(own) = self.own(pod, &labels) {
            // The ranking was just updated, so it reflects all node changes. Do not cache a failure
            // that involves views: their counts can change without a change to the node.
            self.of_workloads.all[own].refusal = refusal.filter(|_| views.is_empty()).cloned();
            return;
        }
        if self.spent.len() >= SORTS_MAX {
            self.spent.clear();
        }
        let sort = match labels.single.is_empty() {
            true => self.sort_abroad(pod),
            false => self.sort(pod),
        };
        *self.spent.entry(sort).or_insert(0) += nodes;
    }
}

fn labels(views: &Views<'_>, cache: &Cache) -> Labels {
    let mut labels: Vec<&str> = views.iter().flat_map(|(_, view)| view.domains()).collect();
    labels.sort_unstable();
    labels.dedup();
    let names_nodes = |label: &&str| cache.census().tells_apart(label, NAMES_MIN);
    let (single, shared): (Vec<&str>, Vec<&str>) = labels.into_iter().partition(names_nodes);
    let owned = |labels: Vec<&str>| labels.into_iter().map(str::to_owned).collect();
    Labels {
        shared: owned(shared),
        single: owned(single),
    }
}

/// The feasible node with the highest total score. `firsts` holds the best node of each tier, so
/// the result equals that of comparing all nodes.
fn best(
    pod: &PodInfo,
    mut firsts: Vec<First<'_>>,
    plugins: &Plugins,
    views: &Views<'_>,
    nodes: &[NodeInfo],
    reasons: &mut Vec<Reason>,
) -> Option<usize> {
    // A view gives all nodes of a tier the same result, so checking the best one is enough.
    firsts.retain(|first| {
        views.iter().all(|(_, view)| {
            reasons.clear();
            view.filter(&nodes[first.at as usize], &[], reasons);
            reasons.is_empty()
        })
    });
    let mut totals: Vec<i64> = firsts.iter().map(|first| first.score).collect();
    let mut add = |weight: i64, scores: &[i64]| {
        for (total, score) in totals.iter_mut().zip(scores) {
            *total += score * weight;
        }
    };
    for (weight, view) in views {
        let scores = firsts
            .iter()
            .map(|first| view.score(&nodes[first.at as usize]));
        let mut scores: Vec<i64> = scores.collect();
        view.normalize(&mut scores);
        add(*weight, &scores);
    }
    let relative = plugins.scores.iter();
    let relative = relative.filter(|(_, p)| p.scale() != Scale::Absolute && p.applies(pod));
    for (column, (weight, plugin)) in relative.enumerate() {
        let mut scores: Vec<i64> = firsts.iter().map(|first| first.relative[column]).collect();
        plugin.scale().read_all(&mut scores);
        add(*weight, &scores);
    }
    let best = firsts.iter().zip(&totals);
    let best = best.map(|(first, total)| (*total, first.chance, first.at));
    best.max().map(|(_, _, at)| at as usize)
}
