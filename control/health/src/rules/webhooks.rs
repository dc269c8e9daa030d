//! Admission webhooks that a server cannot call.

use std::collections::BTreeMap;

use super::Facts;
use crate::facts::{Server, Webhook};
use crate::report::{Problem, Severity};

pub(super) fn failing(facts: &Facts) -> impl Iterator<Item = &Webhook> {
    let all = facts.servers.all.iter().filter_map(Server::local);
    all.flat_map(|local| &local.webhooks)
}

/// One problem for each configuration.
pub(super) fn check(facts: &Facts, out: &mut Vec<Problem>) {
    let mut worst = BTreeMap::new();
    for hook in failing(facts) {
        let known = worst.entry(&hook.configuration).or_insert(hook);
        *known = std::cmp::max_by_key(hook, *known, |one| one.rejects);
    }
    out.extend(worst.into_iter().map(|(subject, hook)| {
        let effect = if hook.rejects {
            "refused"
        } else {
            "admitted without it"
        };
        let message = format!(
            "the webhook {} fails, so the writes that it matches are {effect}: {}",
            hook.name, hook.error
        );
        let remedy = format!(
            "repair its server; if that was uninstalled, `kubectl delete {} {}`",
            subject.kind.to_lowercase(),
            subject.name
        );
        subject.problem(
            Severity::failure_if(hook.rejects),
            "WebhookFailing",
            &message,
            &remedy,
        )
    }));
}
