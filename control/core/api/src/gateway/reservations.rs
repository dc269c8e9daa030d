//! Hosts that only some namespaces may use.
//!
//! They are listed on IngressClasses, which no Role can grant. A Role can allow a team to edit its own Namespace.

use std::collections::{BTreeSet, HashMap};

use k8s_openapi::api::networking::v1::IngressClass;

use crate::{ingress, names};

/// Annotation on an IngressClass: entries `HOST=NAMESPACE`, separated by commas or lines.
pub const RESERVED_HOSTS: &str = "euston.dev/reserved-hosts";

/// The namespaces of each reserved host. A wildcard is stored without its `*`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reservations(HashMap<String, BTreeSet<String>>);

fn entries(class: &IngressClass) -> impl Iterator<Item = &str> {
    let annotations = class.metadata.annotations.iter();
    let list = annotations.filter_map(|all| all.get(RESERVED_HOSTS));
    let entries = list.flat_map(|list| list.split([',', '\n']));
    entries.map(str::trim).filter(|entry| !entry.is_empty())
}

fn parse(entry: &str) -> Option<(&str, &str)> {
    let (host, namespace) = entry.split_once('=')?;
    let is_valid = names::dns1123_subdomain(host.strip_prefix("*.").unwrap_or(host)).is_empty()
        && names::dns1123_label(namespace).is_empty();
    is_valid.then(|| (host.trim_start_matches('*'), namespace))
}

impl Reservations {
    /// Those of all the gateway's classes, which share one route table.
    pub fn of<'a>(classes: impl IntoIterator<Item = &'a IngressClass>) -> Self {
        let mut all = Self::default();
        let ours = classes.into_iter().filter(|class| ingress::is_ours(class));
        for (host, namespace) in ours.flat_map(entries).filter_map(parse) {
            all.0
                .entry(host.to_owned())
                .or_default()
                .insert(namespace.to_owned());
        }
        all
    }

    /// The first malformed entry of a class.
    pub fn invalid_entry(class: &IngressClass) -> Option<&str> {
        entries(class).find(|entry| parse(entry).is_none())
    }

    /// The namespaces of the most specific entry for a lower-case host. A wildcard entry covers subdomains of any depth.
    pub fn namespaces(&self, host: &str) -> Option<&BTreeSet<String>> {
        // The length of a DNS name bounds the work for a long `Host` header.
        let parents = host.match_indices('.').map(|(at, _)| &host[at..]);
        let names = std::iter::once(host).chain(parents);
        names
            .filter(|name| name.len() <= 254)
            .find_map(|name| self.0.get(name))
    }

    /// Whether the namespace may use the host.
    pub fn allows(&self, host: &str, namespace: &str) -> bool {
        self.0.is_empty()
            || self
                .namespaces(host)
                .is_none_or(|all| all.contains(namespace))
    }
}
