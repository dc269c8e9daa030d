//! What keeps clients from working pods: ports, the classes of Ingresses, and the gateway's own failures.

use std::collections::{BTreeMap, HashSet};

use euston_api::ingress::class_of;

use super::applications::request_severity;
use super::gateways::SETTLE_SECONDS;
use super::protections::{self, CLOSED};
use super::{Facts, usage};
use crate::facts::Node;
use crate::report::Severity::Failure;
use crate::report::{Problem, Subject};

/// Runs after the other rules for routes, and skips the routes that those report as failed.
pub(super) fn check(facts: &Facts, out: &mut Vec<Problem>) {
    let mut found = missing_classes(facts);
    found.extend(failing_routes(facts, out));
    let failed: HashSet<_> = out
        .iter()
        .filter(|one| one.is_failure())
        .map(|one| &one.subject)
        .collect();
    found.retain(|one| !failed.contains(&one.subject));
    out.extend(found);
    check_ports(facts, out);
}

fn missing_classes(facts: &Facts) -> Vec<Problem> {
    let routing = &facts.objects.routing;
    let found = routing.other_ingresses.iter().filter_map(|ingress| {
        let (class, subject) = (class_of(ingress), usage::subject_of(ingress));
        let created = ingress.metadata.creation_timestamp.as_ref().map(|at| at.0);
        // Another controller may serve it without an IngressClass, and then publishes an address.
        let balancer = ingress.status.iter().flat_map(|one| &one.load_balancer);
        if balancer
            .flat_map(|one| &one.ingress)
            .any(|all| !all.is_empty())
            || routing
                .classes
                .iter()
                .any(|one| one.metadata.name.as_deref() == class)
            || facts.elapsed(created)? < SETTLE_SECONDS
        {
            return None;
        }
        let message = match class {
            Some(name) => format!("its class {name} does not exist, so no gateway serves it"),
            None => "it has no class, so no gateway serves it".to_owned(),
        };
        let remedy = format!(
            "set spec.ingressClassName to euston with `kubectl edit {}`",
            subject.arguments()
        );
        Some(subject.problem(Failure, "ClassMissing", &message, &remedy))
    });
    found.collect()
}

/// The message and the remedy for a cause that a node reports.
fn explain(cause: &str) -> (&'static str, &'static str) {
    match cause {
        "closed" => (
            "a protection cannot be enforced, so its paths are closed",
            "correct its protections and their Secrets",
        ),
        "authentication" => (
            "its authentication service fails or cannot be reached",
            "repair that service, or correct the auth-url",
        ),
        "noBackend" => (
            "a backend's Service or port does not exist",
            "correct its backends",
        ),
        "externalBackend" => (
            "the host of an ExternalName Service cannot be reached",
            "check that host and its name",
        ),
        "timeout" => (
            "a backend does not respond within the route's timeout",
            "check the backend, or raise the timeout",
        ),
        _ => ("the responses give the reason", "send it a request"),
    }
}

fn failing_routes(facts: &Facts, known: &[Problem]) -> Vec<Problem> {
    let mut sums = BTreeMap::<_, (u64, u64, (u64, &str))>::new();
    for one in facts
        .nodes
        .iter()
        .filter_map(Node::reported)
        .flat_map(|report| &report.routes)
    {
        let (failed, total, main) = sums.entry(&one.subject).or_default();
        *failed = failed.saturating_add(one.errors);
        *total = total.saturating_add(one.requests.max(one.errors));
        *main = (*main).max((one.errors, &*one.cause));
    }
    let sources = facts.objects.routing.sources(&facts.objects.ingresses);
    let existing: HashSet<_> = sources.map(protections::subject_of).collect();
    // One object's protections also close paths of its namespace's other routes.
    let closed: HashSet<_> = known
        .iter()
        .filter(|one| one.reason == CLOSED)
        .map(|one| &one.subject.namespace)
        .collect();
    let found = sums
        .into_iter()
        .filter_map(|(subject, (failed, total, (_, cause)))| {
            if !existing.contains(subject)
                || (cause == "closed" && closed.contains(&subject.namespace))
            {
                return None;
            }
            let (why, remedy) = explain(cause);
            let message =
                format!("the gateway failed {failed} of its last {total} requests: {why}");
            let remedy = format!("{remedy}; see `kubectl describe {}`", subject.arguments());
            Some(subject.problem(
                request_severity(failed, total)?,
                "RequestsFailing",
                &message,
                &remedy,
            ))
        });
    found.collect()
}

fn check_ports(facts: &Facts, out: &mut Vec<Problem>) {
    let mut all = BTreeMap::<_, BTreeMap<_, _>>::new();
    for node in &facts.nodes {
        for port in node.reported().into_iter().flat_map(|report| &report.ports) {
            let subject = match &*port.subject.namespace {
                "" => Subject::new("", "Node", node.name()),
                _ => port.subject.clone(),
            };
            all.entry(subject)
                .or_default()
                .insert(node.name(), &port.error);
        }
    }
    out.extend(all.iter().filter_map(|(subject, nodes)| {
        let (node, error) = nodes.first_key_value()?;
        let message = match nodes.len() {
            1 => format!("the node {node} {error}"),
            count => format!("the node {node} {error}; {count} nodes are affected"),
        };
        let remedy = "if `ss -lntup` on the node shows another program on the port, stop it; or choose another port";
        Some(subject.problem(Failure, "PortUnavailable", &message, remedy))
    }));
}
