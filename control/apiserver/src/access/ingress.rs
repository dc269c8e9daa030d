//! The TLS Secrets that nodes may read for their gateways, derived from the cached Ingresses.

use euston_access::node::Certificates;
use euston_kinds::FromJson;

use crate::storage::{Derive, Entry, ObjectKey};

/// The kinds that it is derived from, by group and plural.
pub const SOURCES: [(&str, &str); 2] = [
    ("networking.k8s.io", "ingresses"),
    ("networking.k8s.io", "ingressclasses"),
];

/// Derived from [`SOURCES`].
#[derive(Default)]
pub struct CertificateIndex(pub Certificates);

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
                self.0.set_ingress(namespace, name, read(object).as_ref());
            }
            _ => self.0.set_class(key.as_str(), read(object).as_ref()),
        }
    }
}
