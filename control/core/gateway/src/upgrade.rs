//! The protections that nodes of earlier releases ignore.

use euston_api::exposure::ingress_restriction;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::annotations::{
    self, AUTH_SIGNIN, AUTH_URL, BASIC_AUTH_SECRET, CLIENT_RATE_LIMIT, HSTS, REQUEST_SIZE_LIMIT,
};
use crate::review::{Fault, Finding, Source};

/// A major and a minor version.
type Release = (u32, u32);

/// A setting that needs a release on every node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requirement {
    /// For a message.
    pub setting: String,
    /// Whether an earlier node would serve clients that the setting refuses.
    pub is_strict: bool,
    since: Release,
}

impl Requirement {
    fn new(setting: &str, since: Release, is_strict: bool) -> Self {
        Self {
            setting: setting.to_owned(),
            is_strict,
            since,
        }
    }

    /// Whether a Node with this `kubeletVersion` knows the setting. One that does not run Euston has no gateway.
    pub fn is_met_by(&self, kubelet_version: &str) -> bool {
        let release = || {
            let mut numbers = kubelet_version.split_once("+euston-")?.1.split('.');
            Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
        };
        release().is_none_or(|release: Release| release >= self.since)
    }
}

/// Those of an Ingress or a route with these findings.
pub fn of_rules(source: Source<'_>, findings: &[Finding]) -> Vec<Requirement> {
    // 0.2 closes an Ingress that also has another controller's restriction.
    let is_open = !matches!(source, Source::Ingress(one) if ingress_restriction(one).is_some());
    let keys = source.meta().annotations.iter().flat_map(|all| all.keys());
    let of_keys = keys.filter_map(|key| match key.as_str() {
        BASIC_AUTH_SECRET | AUTH_URL if is_open => Some(Requirement::new(key, (0, 3), true)),
        CLIENT_RATE_LIMIT | REQUEST_SIZE_LIMIT => Some(Requirement::new(key, (0, 3), false)),
        AUTH_SIGNIN | HSTS => Some(Requirement::new(key, (0, 4), false)),
        _ => None,
    });
    let detached = findings.iter().filter(|one| one.fault == Fault::Detached);
    let detached = detached.map(|_| {
        Requirement::new(
            "the protections of an object without its class or parent",
            (0, 4),
            true,
        )
    });
    of_keys.chain(detached).collect()
}

/// Those of the [inherited](crate::placement::inherited) annotations of an Ingress. Earlier controllers do not copy them, and
/// servers are upgraded before nodes.
pub fn of_inherited(meta: &ObjectMeta) -> Vec<Requirement> {
    let all = meta
        .annotations
        .iter()
        .flatten()
        .filter(|(key, value)| annotations::protects(key, value));
    all.map(|(key, _)| Requirement::new(&format!("{key} on this kind"), (0, 4), true))
        .collect()
}
