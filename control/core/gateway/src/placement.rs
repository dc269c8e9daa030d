//! Where a protection has an effect: in the annotations of an Ingress, of a route, and of an object that an Ingress is
//! derived from. Anywhere else it is misplaced.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::annotations::keys;

/// Written on a derived Ingress: the keys of the annotations that it has inherited. Others are the user's, and stay.
pub const INHERITED: &str = "euston.dev/inherited-annotations";
/// The remedy for a misplaced protection.
pub const REMEDY: &str = "set it in metadata.annotations of an Ingress, an HTTPRoute, a GRPCRoute or a Knative Service, or in [gateway] of euston.toml";

const TEMPLATE: &str = "spec.template.metadata.annotations";

/// What a kind does with protections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Placement {
    /// Whether those in its own annotations are enforced.
    pub is_enforced: bool,
    /// The fields of its spec that hold the annotations of other objects.
    pub nested: &'static [&'static str],
}

impl Placement {
    /// `None` for a kind that has no part in serving requests.
    pub fn of(group: &str, kind: &str) -> Option<Self> {
        let (is_enforced, nested): (_, &[_]) = match (group, kind) {
            ("networking.k8s.io", "Ingress")
            | ("gateway.networking.k8s.io", "HTTPRoute" | "GRPCRoute")
            | ("serving.knative.dev", "Route" | "DomainMapping") => (true, &[]),
            ("serving.knative.dev", "Service") => (true, &[TEMPLATE]),
            ("gateway.networking.k8s.io", _) => (false, &["spec.infrastructure.annotations"]),
            ("core.spinkube.dev", _) => (
                false,
                &[
                    "spec.serviceAnnotations",
                    "spec.deploymentAnnotations",
                    "spec.podAnnotations",
                ],
            ),
            ("batch", "CronJob") => (
                false,
                &["spec.jobTemplate.spec.template.metadata.annotations"],
            ),
            ("apps" | "batch" | "serving.knative.dev", _) | ("", "ReplicationController") => {
                (false, &[TEMPLATE])
            }
            ("", "Service" | "Pod" | "Namespace") | ("networking.k8s.io", "IngressClass") => {
                (false, &[])
            }
            _ => return None,
        };
        Some(Self {
            is_enforced,
            nested,
        })
    }
}

/// The keys of the protections among annotations or labels that the gateway does not read.
pub fn misplaced(all: &BTreeMap<String, String>) -> impl Iterator<Item = &str> {
    all.iter()
        .filter(|(key, value)| keys::is_for_routes(key, value))
        .map(|(key, _)| key.as_str())
}

/// The annotations of an Ingress that is derived from these objects. A later object takes precedence.
pub fn inherited<'a>(
    sources: impl IntoIterator<Item = &'a ObjectMeta>,
) -> Option<BTreeMap<String, String>> {
    let all = sources
        .into_iter()
        .flat_map(|meta| meta.annotations.iter().flatten());
    let mut found = BTreeMap::new();
    for (key, value) in all.filter(|(key, value)| keys::is_inherited(key, value)) {
        found.insert(key.clone(), value.clone());
    }
    let list = Vec::from_iter(found.keys().map(String::as_str)).join(",");
    (!found.is_empty()).then(|| {
        found.insert(INHERITED.to_owned(), list);
        found
    })
}
