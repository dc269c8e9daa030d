//! The certificates and passwords that nodes may read for their gateways, derived from the cached Ingresses.

use euston_access::node::Certificates;
use euston_gateway::model::Kind;
use euston_gateway::secrets::NeededSecrets;
use euston_kinds::FromJson;
use k8s_openapi::api::networking::v1::Ingress;

use crate::storage::{Derive, Entry, ObjectKey};

/// The kinds that it is derived from, by group and plural.
pub const SOURCES: [(&str, &str); 2] = [
    ("networking.k8s.io", "ingresses"),
    ("networking.k8s.io", "ingressclasses"),
];

/// Derived from [`SOURCES`].
#[derive(Default)]
pub struct CertificateIndex(Certificates, NeededSecrets);

impl CertificateIndex {
    pub(super) fn need(&self, namespace: &str, secret: &str) -> bool {
        self.0.need(namespace, secret) || self.1.need(namespace, secret)
    }
}

fn read<T: FromJson>(entry: Option<&Entry>) -> Option<T> {
    let entry = entry?;
    T::from_json(&entry.value)
        .inspect_err(|error| {
            tracing::error!(key = entry.key.as_str(), %error, "a stored Ingress or its class cannot be decoded");
        })
        .ok()
}

impl Derive for CertificateIndex {
    fn take(&mut self, source: usize, key: &ObjectKey, object: Option<&Entry>) {
        match key.as_str().split_once('/') {
            Some((namespace, name)) if source == 0 => {
                let ingress: Option<Ingress> = read(object);
                self.0.set_ingress(namespace, name, ingress.as_ref());
                let meta = ingress.as_ref().map(|ingress| &ingress.metadata);
                self.1.set_route(Kind::Ingress, (namespace, name), meta);
            }
            _ => self.0.set_class(key.as_str(), read(object).as_ref()),
        }
    }
}
