//! Relates the problems of different rules, so that an effect has the remedy of its cause.

use std::collections::HashMap;

use super::applications::blockage;
use super::protections::CLOSED;
use super::usage::Pods;
use super::{Facts, webhooks};
use crate::facts::Node;
use crate::report::Problem;

/// After a node's loss, requests that failed may still be counted although its pods have been replaced.
const FAILOVER_SECONDS: i64 = 60;

pub(super) fn relate(facts: &Facts, pods: &Pods<'_>, problems: &mut Vec<Problem>) {
    merge_routes(problems);
    refer_to_nodes(facts, pods, problems);
    if let Some(hook) = webhooks::failing(facts).find(|one| one.rejects && one.matches_nodes) {
        for problem in problems
            .iter_mut()
            .filter(|one| one.reason == "NodeNotReady")
        {
            problem.remedy = format!(
                "first repair the webhook {}, which also refuses the updates of nodes",
                hook.name
            );
        }
    }
}

/// The conditions of a route with closed paths describe the same fault.
fn merge_routes(problems: &mut Vec<Problem>) {
    let mut conditions: HashMap<_, _> = problems
        .extract_if(.., |one| one.reason == "RouteNotServing")
        .map(|one| (one.subject.clone(), one))
        .collect();
    for closed in problems.iter_mut().filter(|one| one.reason == CLOSED) {
        if let Some(condition) = conditions.remove(&closed.subject) {
            closed.message += &format!(" ({})", condition.message);
        }
    }
    problems.extend(conditions.into_values());
}

fn has_just_failed(facts: &Facts, node: &Node) -> bool {
    let mut all = node
        .object
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    let ready = all.find(|one| one.type_ == "Ready");
    let since = ready.and_then(|one| Some(one.last_transition_time.as_ref()?.0));
    !node.is_serving()
        && (node.is("Ready")
            || facts
                .elapsed(since)
                .is_some_and(|age| age < FAILOVER_SECONDS))
}

fn refer_to_nodes(facts: &Facts, pods: &Pods<'_>, problems: &mut [Problem]) {
    let serving = facts.serving_nodes();
    let is_failing_over = facts.nodes.iter().any(|node| has_just_failed(facts, node));
    let unavailable = problems.iter().filter(|one| one.reason == "Unavailable");
    let remedies: HashMap<_, _> = unavailable
        .map(|one| (one.subject.clone(), one.remedy.clone()))
        .collect();
    for problem in problems {
        let is_about_requests = match &*problem.reason {
            "RequestsFailing" | "RequestsUnanswered" | "ReplicaEjected" => true,
            "Unavailable" | "Degraded" | "Starting" => false,
            _ => continue,
        };
        let own = pods.get(&problem.subject).into_iter().flatten();
        let (reachable, lost): (Vec<_>, Vec<_>) = own
            .copied()
            .filter(|pod| !pod.spec.node_name.is_empty())
            .partition(|pod| serving.contains(&*pod.spec.node_name));
        if reachable.iter().any(|pod| blockage(pod).is_some()) {
            continue;
        }
        if let Some(pod) = lost.first() {
            problem.message += &format!("; its node {} is down", pod.spec.node_name);
            problem.remedy =
                "repair or delete that node; `euston status` shows an administrator how".to_owned();
        } else if let Some(remedy) = remedies.get(&problem.subject).filter(|_| is_about_requests) {
            problem.remedy.clone_from(remedy);
        } else if is_about_requests && is_failing_over && pods.contains_key(&problem.subject) {
            problem.remedy = "a node has just failed, so check again once it is repaired or its pods are replaced".to_owned();
        }
    }
}
