//! Gateways and routes, by the conditions that their controller has written.

use std::collections::HashSet;

use super::Facts;
use crate::objects::{Condition, Object, ROUTES};
use crate::report::Problem;
use crate::report::Severity::Failure;

/// The objects of one manifest arrive in any order, and nodes take a moment to listen.
pub(super) const SETTLE_SECONDS: i64 = 10;

/// The first condition that says that something is not served.
fn fault<'a>(facts: &Facts, mut all: impl Iterator<Item = &'a Condition>) -> Option<&'a Condition> {
    all.find(|one| {
        let is_fault = match &*one.r#type {
            "Accepted" | "Programmed" | "ResolvedRefs" => one.status == "False",
            "PartiallyInvalid" => one.status == "True",
            _ => false,
        };
        is_fault && facts.elapsed(one.last_transition_time) >= Some(SETTLE_SECONDS)
    })
}

pub(super) fn check(facts: &Facts, out: &mut Vec<Problem>) {
    let is_settled =
        |one: &&Object| facts.elapsed(one.metadata.creation_timestamp) >= Some(SETTLE_SECONDS);
    let mut report = |(kind, object): (&str, &Object), reason, message: Option<String>| {
        let subject = object.subject(kind);
        let remedy = format!(
            "read its conditions with `kubectl describe {}`",
            subject.arguments()
        );
        out.extend(message.map(|message| subject.problem(Failure, reason, &message, &remedy)));
    };
    let gateways = facts.objects.of("Gateway");
    for gateway in gateways.iter().filter(is_settled) {
        let of_listeners = gateway
            .status
            .listeners
            .iter()
            .flat_map(|one| &one.conditions);
        let found = fault(facts, of_listeners.chain(&gateway.status.conditions));
        let is_unclaimed = ["True", "False"]
            .iter()
            .all(|status| gateway.condition("Accepted", status).is_none());
        let unclaimed =
            is_unclaimed.then(|| "no controller serves its class; use the class euston".to_owned());
        report(
            ("Gateway", gateway),
            "GatewayNotServing",
            found.map(|one| one.message.clone()).or(unclaimed),
        );
    }
    let known = HashSet::<_>::from_iter(
        gateways
            .iter()
            .map(|one| (&one.metadata.namespace, &one.metadata.name)),
    );
    for kind in ROUTES {
        for route in facts.objects.of(kind).iter().filter(is_settled) {
            let mut parents = route
                .spec
                .parent_refs
                .iter()
                .filter(|one| one.kind == "Gateway");
            let missing = parents.find(|one| {
                !known.contains(&(
                    one.namespace.as_ref().unwrap_or(&route.metadata.namespace),
                    &one.name,
                ))
            });
            let missing = missing.map(|one| format!("the Gateway {} does not exist", one.name));
            let found = fault(
                facts,
                route.status.parents.iter().flat_map(|one| &one.conditions),
            );
            report(
                (kind, route),
                "RouteNotServing",
                missing.or(found.map(|one| one.message.clone())),
            );
        }
    }
}
