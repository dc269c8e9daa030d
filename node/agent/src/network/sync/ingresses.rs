//! The certificates that an Ingress asks for. No I/O.

use super::secrets::Claim;
use euston_api::gateway::claimed_hosts;
use k8s_openapi::api::networking::v1::Ingress;
use std::sync::Arc;

/// The entries without hosts that count in one Ingress. Each repeats all its hosts, and only the first usable one is served.
const WITHOUT_HOSTS_MAX: usize = 4;

/// An entry of `spec.tls` without hosts is for all that the rules name.
pub(super) fn claim(ingress: &Ingress) -> Claim {
    let Some(spec) = &ingress.spec else {
        return Claim::default();
    };
    let namespace: Arc<str> = ingress
        .metadata
        .namespace
        .as_deref()
        .unwrap_or_default()
        .into();
    let rules = spec.rules.iter().flatten();
    let of_rules: Vec<String> = rules.filter_map(|rule| rule.host.clone()).collect();
    let mut of_rules = std::iter::repeat_n(of_rules, WITHOUT_HOSTS_MAX);
    let certificates = spec.tls.iter().flatten().filter_map(|tls| {
        let secret = tls.secret_name.as_deref().filter(|name| !name.is_empty())?;
        let hosts = tls.hosts.clone().filter(|hosts| !hosts.is_empty());
        Some((
            (namespace.clone(), secret.into()),
            hosts.or_else(|| of_rules.next())?,
        ))
    });
    Claim {
        certificates: certificates.collect(),
        hosts: claimed_hosts(ingress)
            .into_iter()
            .map(str::to_owned)
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_entry_without_hosts_is_for_those_of_the_rules() {
        let ingress: Ingress = serde_json::from_value(json!({"spec": {
            "rules": [{"host": "a.example"}, {}, {"host": "b.example"}],
            "tls": [{"secretName": "one", "hosts": ["x.example"]}, {"hosts": ["y.example"]}, {"secretName": "two"}],
        }}))
        .unwrap();
        let all = claim(&ingress).certificates.into_iter();
        let all = all.map(|((_, name), hosts)| format!("{name}: {}", hosts.join(" ")));
        assert_eq!(
            Vec::from_iter(all),
            ["one: x.example", "two: a.example b.example"]
        );
    }
}
