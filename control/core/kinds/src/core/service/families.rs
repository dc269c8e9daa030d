//! The IP families of a Service, in a cluster that has only IPv4 addresses.
//!
//! Behaves like a single-stack Kubernetes cluster: follows `initIPFamilyFields` of
//! `pkg/registry/core/service/storage/alloc.go`.

use euston_api::field::{ErrorList, Path};
use k8s_openapi::api::core::v1::ServiceSpec;

use super::{is_empty, is_headless, needs_cluster_ip};

const FOUR: &str = "IPv4";
const SIX: &str = "IPv6";
const SINGLE: &str = "SingleStack";
const REQUIRE: &str = "RequireDualStack";

/// Whether the Service is headless and has no selector. Its endpoints may then be of any family.
fn is_free(spec: &ServiceSpec) -> bool {
    let selects = spec.selector.as_ref().is_some_and(|s| !s.is_empty());
    is_headless(spec) && !selects
}

/// Defaults the IP families and their policy.
pub(super) fn settle(new: &mut ServiceSpec, old: Option<&ServiceSpec>) {
    if !needs_cluster_ip(new) {
        return;
    }
    let free = is_free(new);
    if is_empty(&new.ip_family_policy) {
        let before = old.and_then(|old| old.ip_family_policy.clone());
        let usual = if free { REQUIRE } else { SINGLE };
        new.ip_family_policy = before.or_else(|| Some(usual.to_owned()));
    }
    let single = new.ip_family_policy.as_deref() == Some(SINGLE);
    let before = old.and_then(|old| old.ip_families.as_ref());
    let mut families = new.ip_families.take().unwrap_or_default();
    // A client that switches to `SingleStack` need not remove the second family itself.
    if single && before == Some(&families) {
        families.truncate(1);
    }
    if families.is_empty() {
        let ip = new.cluster_ip.as_deref().unwrap_or_default();
        families.push(if ip.contains(':') { SIX } else { FOUR }.to_owned());
    }
    if free && !single && families.len() == 1 {
        let other = if families[0] == FOUR { SIX } else { FOUR };
        families.push(other.to_owned());
    }
    new.ip_families = Some(families);
}

/// Rejects what a single-stack cluster cannot provide. The families must already be valid and
/// distinct.
pub(super) fn validate(spec: &ServiceSpec, path: &Path, errors: &mut ErrorList) {
    if !needs_cluster_ip(spec) {
        return;
    }
    let families = spec.ip_families.as_deref().unwrap_or_default();
    let policy = spec.ip_family_policy.as_deref().unwrap_or_default();
    let here = path.child("ipFamilyPolicy");
    if policy == SINGLE && families.len() > 1 {
        let rule = "must be 'RequireDualStack' or 'PreferDualStack' when multiple IP families are specified";
        errors.invalid(here, policy, rule);
        return;
    }
    if is_free(spec) {
        return;
    }
    if policy == REQUIRE {
        let rule = "this cluster is not configured for dual-stack services";
        errors.invalid(here, policy, rule);
    }
    for (index, family) in families.iter().enumerate() {
        if family == SIX {
            let here = path.child("ipFamilies").index(index);
            errors.invalid(here, family, "not configured on this cluster");
        }
    }
}

#[cfg(test)]
mod tests {
    use euston_model::strategy::Strategy;
    use k8s_openapi::api::core::v1::Service;
    use serde_json::{Value, json};

    use super::super::ServiceStrategy;
    use crate::testing::{check_create, created, object};

    fn families(service: Service) -> String {
        let spec = service.spec.unwrap();
        let families = spec.ip_families.unwrap_or_default().join(",");
        format!("{} {families}", spec.ip_family_policy.unwrap_or_default())
    }

    #[test]
    fn one_family_is_what_there_is_unless_somebody_else_writes_the_endpoints() {
        let selector = json!({"app": "web"});
        for (spec, expect) in [
            (json!({}), "SingleStack IPv4"),
            (
                json!({"ipFamilyPolicy": "PreferDualStack"}),
                "PreferDualStack IPv4",
            ),
            (
                json!({"clusterIP": "None", "selector": selector}),
                "SingleStack IPv4",
            ),
            (json!({"clusterIP": "None"}), "RequireDualStack IPv4,IPv6"),
            (
                json!({"clusterIP": "None", "ipFamilies": ["IPv6"]}),
                "RequireDualStack IPv6,IPv4",
            ),
            (
                json!({"clusterIP": "None", "ipFamilyPolicy": "SingleStack"}),
                "SingleStack IPv4",
            ),
            (
                json!({"type": "ExternalName", "externalName": "a.example"}),
                " ",
            ),
        ] {
            let service = created(&ServiceStrategy, &json!({"spec": spec}));
            assert_eq!(families(service), expect, "{spec}");
        }
    }

    #[test]
    fn a_second_family_is_refused() {
        let check = |mut spec: Value, expected: &[&str]| {
            spec["ports"] = json!([{"port": 80}]);
            let service = json!({"metadata": {"name": "web"}, "spec": spec});
            check_create(&ServiceStrategy, &service, expected);
        };
        check(
            json!({"ipFamilyPolicy": "RequireDualStack"}),
            &[
                "spec.ipFamilyPolicy: Invalid value: \"RequireDualStack\": this cluster is not configured for dual-stack services",
            ],
        );
        check(
            json!({"ipFamilies": ["IPv6"]}),
            &["spec.ipFamilies[0]: Invalid value: \"IPv6\": not configured on this cluster"],
        );
        check(
            json!({"ipFamilies": ["IPv4", "IPv6"]}),
            &[
                "spec.ipFamilyPolicy: Invalid value: \"SingleStack\": must be 'RequireDualStack' or 'PreferDualStack' when",
            ],
        );
        check(
            json!({"ipFamilies": ["IPv4", "IPv6"], "ipFamilyPolicy": "PreferDualStack"}),
            &["spec.ipFamilies[1]: Invalid value: \"IPv6\": not configured on this cluster"],
        );
        check(json!({"ipFamilyPolicy": "PreferDualStack"}), &[]);
        check(json!({"clusterIP": "None"}), &[]);
    }

    #[test]
    fn an_update_keeps_the_policy_that_it_does_not_name() {
        for (old, new, expect) in [
            (
                json!({"ipFamilyPolicy": "PreferDualStack"}),
                json!({}),
                "PreferDualStack IPv4",
            ),
            (
                json!({"clusterIP": "None"}),
                json!({"clusterIP": "None", "ipFamilies": ["IPv4", "IPv6"], "ipFamilyPolicy": "SingleStack"}),
                "SingleStack IPv4",
            ),
            (
                json!({"type": "ExternalName", "externalName": "a.example"}),
                json!({}),
                "SingleStack IPv4",
            ),
        ] {
            let old = created(&ServiceStrategy, &json!({"spec": old}));
            let mut service: Service = object(&json!({"spec": new}));
            ServiceStrategy.default(&mut service);
            ServiceStrategy.prepare_for_update(&mut service, &old);
            assert_eq!(families(service), expect, "{new}");
        }
    }
}
