//! The settings of an IngressClass. No Role can grant the right to change one.

use euston_api::gateway::RESERVED_HOSTS;
use euston_api::ingress::is_ours;
use ipnet::IpNet;
use k8s_openapi::api::networking::v1::IngressClass;

use crate::annotations::{Defaults, keys, values};

/// Annotation: `nginx` gives its Ingresses the defaults of ingress-nginx.
pub const DEFAULTS: &str = "euston.dev/defaults";
/// Annotation: the addresses and CIDRs whose forwarded headers and PROXY protocol count, for all classes and Gateways.
pub const TRUSTED_PROXIES: &str = "euston.dev/trusted-proxies";

/// Annotation: `true` requires consent for another namespace's authentication service, isolates listeners and enforces the
/// [budget](crate::budget) of patterns, for all classes and Gateways.
pub const ISOLATE_TEAMS: &str = "euston.dev/isolate-teams";

fn annotation<'a>(class: &'a IngressClass, key: &str) -> Option<&'a str> {
    Some(class.metadata.annotations.as_ref()?.get(key)?.trim())
}

/// The defaults of a class's Ingresses; `None` if the gateway does not serve it.
pub fn defaults(class: &IngressClass) -> Option<Defaults> {
    is_ours(class).then(|| match annotation(class, DEFAULTS) {
        Some("nginx") => Defaults::Nginx,
        _ => Defaults::Euston,
    })
}

/// The trusted proxies of all the gateway's classes.
pub fn trusted_proxies<'a>(classes: impl IntoIterator<Item = &'a IngressClass>) -> Vec<IpNet> {
    let ours = classes.into_iter().filter(|class| is_ours(class));
    let lists = ours.filter_map(|class| values::ranges(annotation(class, TRUSTED_PROXIES)?).ok());
    lists.flatten().collect()
}

/// Whether one of the gateway's classes has [`ISOLATE_TEAMS`]. An invalid value counts as `true`.
pub fn isolates_teams<'a>(classes: impl IntoIterator<Item = &'a IngressClass>) -> bool {
    let mut ours = classes.into_iter().filter(|class| is_ours(class));
    ours.any(|class| annotation(class, ISOLATE_TEAMS).is_some_and(|value| value != "false"))
}

/// Checks the value of one of these annotations.
///
/// # Errors
/// What is expected instead.
pub fn check(key: &str, value: &str) -> Result<(), String> {
    match key {
        DEFAULTS if value != "nginx" => Err("must be nginx".into()),
        ISOLATE_TEAMS if !["true", "false"].contains(&value) => Err("must be true or false".into()),
        TRUSTED_PROXIES => values::ranges(value.trim()).map(drop),
        _ => match resembled(key).filter(|known| *known != key) {
            Some(known) => Err(format!("the key is unknown, but resembles {known}")),
            None => Ok(()),
        },
    }
}

/// The setting that a key is, or is a misspelling of.
pub fn resembled(key: &str) -> Option<&'static str> {
    [DEFAULTS, ISOLATE_TEAMS, RESERVED_HOSTS, TRUSTED_PROXIES]
        .into_iter()
        .find(|known| keys::is_near(key, known))
}
