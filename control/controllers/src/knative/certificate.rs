//! Certificates for external domains. The ACME controller obtains those that an Ingress asks for.

use euston_api::ingress::TLS_ACME;
use euston_knative::names::DISABLE_TLS;
use k8s_openapi::api::networking::v1::{Ingress, IngressTLS};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

pub(super) fn is_exempt(meta: &ObjectMeta) -> bool {
    let value = meta
        .annotations
        .as_ref()
        .and_then(|all| all.get(DISABLE_TLS));
    value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Asks for one certificate for all hosts of the Ingress, in this Secret.
pub(super) fn request(ingress: &mut Ingress, secret: String) {
    let annotations = ingress.metadata.annotations.get_or_insert_default();
    annotations.insert(TLS_ACME.to_owned(), "true".to_owned());
    let spec = ingress.spec.get_or_insert_default();
    let hosts = spec
        .rules
        .iter()
        .flatten()
        .filter_map(|rule| rule.host.clone());
    spec.tls = Some(vec![IngressTLS {
        hosts: Some(hosts.collect()),
        secret_name: Some(secret),
    }]);
}
