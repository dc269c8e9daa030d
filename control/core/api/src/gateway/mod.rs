//! The rules on hosts and paths that admission, the controllers and the nodes' gateways share.

mod pattern;
mod reservations;

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::networking::v1::Ingress;

pub use pattern::{Extent, restricted_extent, uses_regex};
pub use reservations::{RESERVED_HOSTS, Reservations};

/// The order of precedence among Ingresses. A host belongs to the namespace of the first that names it.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Precedence {
    /// The creation time in seconds.
    pub created: i64,
    /// The Ingress's namespace.
    pub namespace: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
}

impl Precedence {
    /// The position of a stored Ingress.
    pub fn of(ingress: &Ingress) -> Self {
        let meta = &ingress.metadata;
        let created = meta.creation_timestamp.as_ref();
        Self {
            created: created.map_or(0, |time| time.0.as_second()),
            namespace: meta.namespace.as_deref().unwrap_or_default().into(),
            name: meta.name.as_deref().unwrap_or_default().into(),
        }
    }
}

/// The hosts that an Ingress's rules name.
pub fn rule_hosts(ingress: &Ingress) -> BTreeSet<&str> {
    let rules = ingress
        .spec
        .iter()
        .flat_map(|spec| spec.rules.iter().flatten());
    let hosts = rules.filter_map(|rule| rule.host.as_deref());
    hosts.filter(|host| !host.is_empty()).collect()
}

/// Those, and the hosts in `spec.tls` other than wildcards: several namespaces may have a copy of one wildcard certificate.
pub fn claimed_hosts(ingress: &Ingress) -> BTreeSet<&str> {
    let tls = ingress
        .spec
        .iter()
        .flat_map(|spec| spec.tls.iter().flatten());
    let named = tls.flat_map(|tls| tls.hosts.iter().flatten().map(String::as_str));
    let mut hosts = rule_hosts(ingress);
    hosts.extend(named.filter(|host| !host.starts_with('*')));
    hosts
}

/// The wildcard that matches `host` in an Ingress.
pub fn wildcard_of(host: &str) -> Option<String> {
    host.split_once('.').map(|(_, rest)| format!("*.{rest}"))
}
