//! The API group `admissionregistration.k8s.io`: the configuration of admission policies and webhooks.

pub mod compiled;
mod mutating_policy;
mod policy;
mod rules;
mod validating_policy;
pub mod webhook;
mod webhooks;

use euston_model::kind::{Kind, Subresource};

const FAIL: &str = "Fail";
const FAILURE_POLICIES: [&str; 2] = [FAIL, "Ignore"];
const EQUIVALENT: &str = "Equivalent";
const MATCH_POLICIES: [&str; 2] = [EQUIVALENT, "Exact"];
const NEVER: &str = "Never";
const REINVOCATION: [&str; 2] = ["IfNeeded", NEVER];

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new(
            webhooks::MutatingWebhooksStrategy,
            "mutatingwebhookconfiguration",
            false,
        )
        .decides()
        .in_category("api-extensions")
        .update_needs_version(),
        Kind::new(
            webhooks::ValidatingWebhooksStrategy,
            "validatingwebhookconfiguration",
            false,
        )
        .decides()
        .in_category("api-extensions")
        .update_needs_version(),
        Kind::new(
            validating_policy::ValidatingPolicyStrategy,
            "validatingadmissionpolicy",
            false,
        )
        .decides()
        .in_category("api-extensions")
        .update_needs_version()
        .with(&[Subresource::Status]),
        Kind::new(
            validating_policy::ValidatingBindingStrategy,
            "validatingadmissionpolicybinding",
            false,
        )
        .decides()
        .in_category("api-extensions")
        .update_needs_version(),
        Kind::new(
            mutating_policy::MutatingPolicyStrategy,
            "mutatingadmissionpolicy",
            false,
        )
        .decides()
        .in_category("api-extensions")
        .update_needs_version(),
        Kind::new(
            mutating_policy::MutatingBindingStrategy,
            "mutatingadmissionpolicybinding",
            false,
        )
        .decides()
        .in_category("api-extensions")
        .update_needs_version(),
    ]
}
