//! Feeds the capability policies of namespaces to the runtime. See docs/operations/pod-policies.md.

use euston_client::Informer;
use euston_interfaces::policy::Policy;
use euston_runtime::CapabilityPolicies;
use k8s_openapi::api::core::v1::Namespace;
use std::sync::Arc;

/// Follows the Namespaces, listed or restored from the checkpoint. Calls `on_change` with each whose policy changes.
pub(crate) fn follow(
    policies: Arc<CapabilityPolicies>,
    namespaces: &Informer<Namespace>,
    on_change: impl Fn(&str) + Send + Sync + 'static,
) {
    namespaces.on_change(move |delta| {
        let Some(name) = delta.latest().and_then(|one| one.metadata.name.as_deref()) else {
            return;
        };
        match delta.new {
            Some(new) => {
                if policies.set(name, Policy::of(new.metadata.annotations.as_ref())) {
                    on_change(name);
                }
            }
            None => policies.remove(name),
        }
    });
}
