//! The webhooks that this server cannot call, for `euston status`.

use std::time::{Duration, Instant};

use super::Webhooks;
use super::index::Hook;

/// How long a failed call is reported if no other call follows.
const REPORTED_FOR: Duration = Duration::from_secs(60);

/// An admission webhook whose Service has no endpoint, or whose last call failed.
#[derive(Debug)]
#[non_exhaustive]
pub struct WebhookFailure {
    /// The kind of its configuration.
    pub kind: &'static str,
    /// The name of its configuration.
    pub configuration: String,
    /// Its own name.
    pub name: String,
    /// Why it cannot be called.
    pub error: String,
    /// Whether its `failurePolicy` is `Fail`.
    pub rejects: bool,
    /// Whether its rules include the writes that keep a node ready.
    pub matches_nodes: bool,
}

fn matches_nodes(hook: &Hook) -> bool {
    let has = |all: &Option<Vec<String>>, wanted: &[&str]| {
        all.iter().flatten().any(|one| wanted.contains(&&**one))
    };
    hook.about.resource_rules.iter().flatten().any(|rule| {
        let leases = has(&rule.api_groups, &["*", "coordination.k8s.io"])
            && has(&rule.resources, &["*", "*/*", "leases"]);
        let status = has(&rule.api_groups, &["*", ""])
            && has(
                &rule.resources,
                &["*/*", "*/status", "nodes/*", "nodes/status"],
            );
        has(&rule.operations, &["*", "UPDATE"]) && (leases || status)
    })
}

impl Webhooks {
    fn missing_endpoint(&self, hook: &Hook) -> Option<String> {
        let service = hook.callee.service()?;
        let why = self.caller.look(service).err()?.message;
        Some(format!("{why} in the namespace {}", service.namespace))
    }

    /// Records the result of a call. A missing endpoint is not kept, so that its repair shows without another call.
    pub(super) fn record(&self, hook: &Hook, error: Option<&String>) {
        let error = error.filter(|_| self.missing_endpoint(hook).is_none());
        *hook.last_error.lock() = error.map(|error| (Instant::now(), error.clone()));
    }

    /// Calls no webhook.
    pub fn failures(&self) -> Vec<WebhookFailure> {
        let failure = |(configuration, hook): (&str, &Hook)| {
            let last = hook.last_error.lock().clone();
            let recent = last.filter(|(at, _)| at.elapsed() < REPORTED_FOR);
            Some(WebhookFailure {
                error: self.missing_endpoint(hook).or(recent.map(|last| last.1))?,
                kind: match hook.changes {
                    true => "MutatingWebhookConfiguration",
                    false => "ValidatingWebhookConfiguration",
                },
                configuration: configuration.to_owned(),
                name: hook.name.clone(),
                rejects: hook.fails,
                matches_nodes: matches_nodes(hook),
            })
        };
        self.index.now().all().filter_map(failure).collect()
    }
}
