//! Feeds the capability policies of namespaces to the runtime. See docs/operations/pod-policies.md.

use euston_client::Informer;
use euston_interfaces::policy::{DEFAULTS_NAMESPACE, Policy};
use euston_runtime::CapabilityPolicies;
use k8s_openapi::api::core::v1::Namespace;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Follows the Namespaces, listed or restored from the checkpoint. Calls `on_change` with each whose policy changes.
pub(crate) fn follow(
    policies: Arc<CapabilityPolicies>,
    namespaces: &Informer<Namespace>,
    on_change: impl Fn(&str) + Send + Sync + 'static,
) {
    let resolver = Mutex::new(Resolver::default());
    namespaces.on_change(move |delta| {
        let Some(name) = delta.latest().and_then(|one| one.metadata.name.as_deref()) else {
            return;
        };
        let Some(new) = delta.new else {
            resolver.lock().without_own.remove(name);
            return policies.remove(name);
        };
        let changes = resolver.lock().set(name, new.metadata.annotations.as_ref());
        for (name, policy) in changes {
            if policies.set(&name, policy) {
                on_change(&name);
            }
        }
    });
}

/// Applies the cluster's default. A namespace that needs it has no policy, and starts no container, until it is known.
#[derive(Default)]
struct Resolver {
    default: Option<Policy>,
    without_own: BTreeSet<String>,
}

impl Resolver {
    /// Returns the policies that may have changed with a Namespace's annotations.
    fn set(
        &mut self,
        name: &str,
        annotations: Option<&BTreeMap<String, String>>,
    ) -> Vec<(String, Policy)> {
        let own = Policy::own(annotations);
        match own {
            Some(_) => self.without_own.remove(name),
            None => self.without_own.insert(name.to_owned()),
        };
        let mut changes = Vec::new();
        if name == DEFAULTS_NAMESPACE {
            let default = Policy::cluster_default(annotations);
            if self.default.replace(default) != Some(default) {
                changes.extend(self.without_own.iter().map(|name| (name.clone(), default)));
            }
        }
        changes.extend(own.or(self.default).map(|policy| (name.to_owned(), policy)));
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use euston_interfaces::policy::{ALLOWED_ANNOTATION, Capabilities, DEFAULT_ANNOTATIONS};

    #[test]
    fn a_namespace_without_a_policy_waits_for_the_default_and_follows_it() {
        let mut resolver = Resolver::default();
        let mut set = |name, annotation: Option<(&str, &str)>| {
            let annotations = annotation.map(|(key, value)| [(key.into(), value.into())].into());
            let changes = resolver.set(name, annotations.as_ref()).into_iter();
            let changes = changes.filter(|(name, _)| name != DEFAULTS_NAMESPACE);
            Vec::from_iter(
                changes.map(|(name, policy)| (name, Capabilities::ALL - policy.denied())),
            )
        };
        let allows = |name: &str, allowed| [(name.to_owned(), allowed)];
        assert_eq!(set("a", None), []);
        let own = Some((ALLOWED_ANNOTATION, "sockets"));
        assert_eq!(set("b", own), allows("b", Capabilities::SOCKETS));
        let default = Some((DEFAULT_ANNOTATIONS[0], "files"));
        assert_eq!(
            set(DEFAULTS_NAMESPACE, default),
            allows("a", Capabilities::FILES)
        );
        assert_eq!(set("c", None), allows("c", Capabilities::FILES));
        set("c", own);
        assert_eq!(
            set(DEFAULTS_NAMESPACE, None),
            allows("a", Capabilities::ALL)
        );
    }
}
