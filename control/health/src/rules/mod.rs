//! Decides what is wrong, and what to do about it. No I/O.
//!
//! A failure is something that does not work, or redundancy that the cluster should have and has lost. All else is a warning.

mod applications;
mod causes;
mod clocks;
mod containers;
mod dependencies;
mod gateways;
mod groups;
mod history;
mod machines;
mod protections;
mod reachability;
mod releases;
mod scope;
mod servers;
mod stop;
mod symptoms;
#[cfg(test)]
mod tests;
mod usage;
mod webhooks;

use std::collections::{BTreeMap, HashSet};

use jiff::Timestamp;

use crate::candidates::Candidate;
use crate::facts::{Node, Servers};
use crate::objects::{Objects, WORKLOADS};
use crate::report::{Cluster, Count, Problem, Verdict};

pub(crate) use scope::{COMPONENTS, Scope};
pub(crate) use servers::{HEALTHY, readiness, servers};

pub(crate) struct Facts {
    pub(crate) servers: Servers,
    pub(crate) nodes: Vec<Node>,
    pub(crate) objects: Objects,
    pub(crate) candidates: Vec<Candidate>,
    pub(crate) now: Timestamp,
}

impl Facts {
    /// In seconds of the calendar, as for certificates; 0 if the time is unknown.
    fn age(&self, time: Option<Timestamp>) -> i64 {
        time.map_or(0, |time| self.now.as_second() - time.as_second())
    }

    /// The seconds that have really passed, without the jumps of a clock. `None` if the time is unknown or in the future.
    fn elapsed(&self, since: Option<Timestamp>) -> Option<i64> {
        euston_clock::known_age(since?, self.now)?
            .as_secs()
            .try_into()
            .ok()
    }

    fn serving_nodes(&self) -> HashSet<&str> {
        self.nodes
            .iter()
            .filter(|node| node.is_serving())
            .map(Node::name)
            .collect()
    }
}

/// The health of everything, before a user's rights are applied.
pub(crate) struct Survey {
    server: String,
    pub(crate) cluster: Cluster,
    pub(crate) problems: Vec<Problem>,
    /// By namespace and kind.
    counts: BTreeMap<(String, &'static str), Count>,
    resources: symptoms::Resources,
    verdict: Option<Verdict>,
}

/// `stop` is the machine to give a verdict on.
pub(crate) fn survey(facts: &Facts, stop: Option<&str>) -> Survey {
    let (mut problems, pods) = (Vec::new(), facts.objects.pods_by_workload());
    let usage = usage::Usage::new(&facts.objects, &pods);
    let mut cluster = servers::check(&facts.servers, &mut problems);
    clocks::check(facts, &mut problems);
    machines::check(facts, &mut cluster, &mut problems);
    applications::check(facts, &pods, &usage, &mut problems);
    releases::check(facts, &pods, &mut problems);
    containers::check_probes(facts, &pods, &mut problems);
    dependencies::check(facts, &mut problems);
    protections::check(facts, &mut problems);
    reachability::check(facts, &mut problems);
    webhooks::check(facts, &mut problems);
    causes::relate(facts, &pods, &mut problems);
    // Without a quorum, nothing can progress.
    let resources = match cluster.store.quorum {
        true => symptoms::check(facts, &mut problems),
        false => symptoms::Resources::new(),
    };
    // After the general rules, because a past exit must not hide a present symptom.
    containers::check_exits(facts, &pods, &mut problems);
    history::check(facts, &mut problems);
    // The cluster's problems stay in the order of the checks, which puts causes before their effects.
    problems.sort_by_cached_key(|one| {
        let is_listed = !one.subject.namespace.is_empty() || one.subject.kind == "Node";
        (
            one.severity,
            is_listed.then(|| (one.subject.clone(), one.reason.clone())),
        )
    });
    problems.dedup();
    for problem in problems
        .iter_mut()
        .filter(|one| one.applications.is_empty())
    {
        let workloads = usage.affected_by(&problem.subject).into_iter();
        problem.applications = workloads
            .map(|one| format!("{}/{}", one.kind, one.name))
            .collect();
    }
    let failures = problems.iter().filter(|one| one.is_failure());
    let failing: HashSet<_> = failures.map(|one| &one.subject).collect();
    let is_data_down = cluster.data_log.as_ref().is_some_and(|group| !group.quorum);
    let mut counts = BTreeMap::<_, Count>::new();
    for kind in WORKLOADS.into_iter().chain(["Database", "Trigger"]) {
        for subject in facts.objects.of(kind).iter().map(|one| one.subject(kind)) {
            let is_failing =
                failing.contains(&subject) || (is_data_down && !WORKLOADS.contains(&kind));
            let count = counts.entry((subject.namespace, kind)).or_default();
            count.total += 1;
            count.failing += usize::from(is_failing);
        }
    }
    Survey {
        server: facts
            .servers
            .all
            .first()
            .map(|own| own.name.clone())
            .unwrap_or_default(),
        cluster,
        problems,
        counts,
        resources,
        verdict: stop.map(|name| stop::verdict(facts, &pods, name)),
    }
}
