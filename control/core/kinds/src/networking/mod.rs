//! The API group `networking.k8s.io`.

mod ingress;
mod ingress_class;
mod ip_address;
mod network_policy;
mod service_cidr;

use euston_api::field::{ErrorList, Path};
use euston_api::names;
use euston_model::kind::{Kind, Subresource};
use k8s_openapi::api::core::v1::TypedLocalObjectReference;

use crate::common::pod_spec::{required_name, text};

pub use ingress::names_a_class;
pub use ingress_class::is_default as is_default_class;
pub use service_cidr::{SERVICE_NETWORK, SERVICE_NETWORK_NAME};

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new(ingress::IngressStrategy, "ingress", true)
            .short(&["ing"])
            .with(&[Subresource::Status]),
        Kind::new(ingress_class::IngressClassStrategy, "ingressclass", false),
        Kind::new(network_policy::NetworkPolicyStrategy, "networkpolicy", true).short(&["netpol"]),
        Kind::new(service_cidr::ServiceCidrStrategy, "servicecidr", false)
            .with(&[Subresource::Status]),
        Kind::new(ip_address::IpAddressStrategy, "ipaddress", false).short(&["ip"]),
    ]
}

/// Validates a reference to an object of any group. Its parts must be valid path segments.
fn validate_reference(
    group: Option<&str>,
    kind: &str,
    name: &str,
    path: &Path,
    errors: &mut ErrorList,
) {
    if let Some(group) = group.filter(|g| !g.is_empty()) {
        let path = path.child("apiGroup");
        errors.invalid_each(&path, group, names::dns1123_subdomain(group));
    }
    for (field, value) in [("kind", kind), ("name", name)] {
        let path = path.child(field);
        if value.is_empty() {
            errors.required(path, format!("{field} is required"));
        } else {
            errors.invalid_each(&path, value, names::path_segment(value, false));
        }
    }
}

fn validate_local_reference(
    reference: &TypedLocalObjectReference,
    path: &Path,
    errors: &mut ErrorList,
) {
    let group = text(&reference.api_group);
    validate_reference(group, &reference.kind, &reference.name, path, errors);
}

/// Validates a required name that is one path segment.
fn required_segment(value: &str, path: Path, errors: &mut ErrorList) {
    required_name(value, |v| names::path_segment(v, false), path, errors);
}
