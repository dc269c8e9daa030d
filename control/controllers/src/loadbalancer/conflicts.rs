//! Finds the Ingresses that claim the same host, path or certificate. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use euston_api::gateway::{Precedence, Reservations, claimed_hosts, wildcard_of};
use euston_gateway::annotations::{self, Defaults};
use euston_gateway::model::Kind;
use k8s_openapi::api::networking::v1::Ingress;

/// Conflicts that are reported for one Ingress.
const REPORTED_MAX: usize = 8;

/// What is claimed of a host.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Host,
    Certificate,
    Path { path: String, is_exact: bool },
    Default,
}

/// A host, which is empty for any, and its part.
type Subject = (String, Part);

/// The claims of an Ingress. Two on one subject conflict if their values differ.
fn claims_of(ingress: &Ingress) -> BTreeMap<Subject, Arc<str>> {
    let mut claims = BTreeMap::new();
    let Some(spec) = &ingress.spec else {
        return claims;
    };
    let Precedence {
        namespace, name, ..
    } = Precedence::of(ingress);
    let own: Arc<str> = format!("{namespace}/{name}").into();
    let mut claim = |host: &str, part, value: &Arc<str>| {
        claims
            .entry((host.to_owned(), part))
            .or_insert_with(|| value.clone());
    };
    for host in claimed_hosts(ingress) {
        claim(host, Part::Host, &namespace);
    }
    for tls in spec.tls.iter().flatten() {
        let Some(secret) = tls.secret_name.as_deref().map(Arc::from) else {
            continue;
        };
        for host in tls
            .hosts
            .iter()
            .flatten()
            .filter(|host| !host.starts_with('*'))
        {
            claim(host, Part::Certificate, &secret);
        }
    }
    // A canary repeats the paths of its production Ingress on purpose.
    let policy = annotations::read(Kind::Ingress, &ingress.metadata, Defaults::Euston).policy;
    if policy.canary.is_some() {
        return claims;
    }
    let rules = spec.rules.as_deref().unwrap_or_default();
    for rule in rules {
        for one in rule.http.iter().flat_map(|http| &http.paths) {
            let (path, is_exact) = (one.path.as_deref().unwrap_or("/"), one.path_type == "Exact");
            let path = if is_exact {
                path.to_owned()
            } else {
                format!("/{}", path.trim_matches('/'))
            };
            claim(
                rule.host.as_deref().unwrap_or_default(),
                Part::Path { path, is_exact },
                &own,
            );
        }
    }
    if rules.is_empty() && spec.default_backend.is_some() {
        claim("", Part::Default, &own);
    }
    claims
}

/// An event.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Conflict {
    /// The other Ingress, which gets the event too.
    pub(super) other: Option<Precedence>,
    pub(super) reason: &'static str,
    pub(super) message: String,
}

/// The claims of the Ingresses that the gateway serves.
pub(super) struct Claims {
    reservations: Reservations,
    values: BTreeMap<(Subject, Precedence), Arc<str>>,
}

impl Claims {
    pub(super) fn new(reservations: Reservations) -> Self {
        Self {
            reservations,
            values: BTreeMap::new(),
        }
    }

    pub(super) fn remove(&mut self, ingress: &Ingress) {
        let own = Precedence::of(ingress);
        for subject in claims_of(ingress).into_keys() {
            self.values.remove(&(subject, own.clone()));
        }
    }

    /// Adds an Ingress, and returns its conflicts with the oldest other claim on each subject, one per host.
    pub(super) fn add(&mut self, ingress: &Ingress) -> Vec<Conflict> {
        let (own, mut conflicts) = (Precedence::of(ingress), Vec::new());
        let mut reported = BTreeSet::new();
        for (subject, value) in claims_of(ingress) {
            let host = subject.0.clone();
            let conflict = if self.reservations.allows(&host, &own.namespace) {
                let conflict = self.conflict(&subject, &own, &value);
                self.values.insert((subject, own.clone()), value);
                conflict
            } else {
                let message = format!(
                    "The host {host} is reserved for another namespace, so this Ingress does not serve it"
                );
                Some(Conflict {
                    other: None,
                    reason: "HostReserved",
                    message,
                })
            };
            conflicts.extend(
                conflict.filter(|_| reported.len() < REPORTED_MAX && reported.insert(host)),
            );
        }
        conflicts
    }

    fn oldest(&self, subject: &Subject) -> Option<(&Precedence, &Arc<str>)> {
        let ((found, ingress), value) = self
            .values
            .range((subject.clone(), Precedence::default())..)
            .next()?;
        (found == subject).then_some((ingress, value))
    }

    fn conflict(&self, subject: &Subject, own: &Precedence, value: &Arc<str>) -> Option<Conflict> {
        let (host, part) = subject;
        // A reservation for several namespaces makes the sharing deliberate.
        if *part == Part::Host && self.reservations.namespaces(host).is_some() {
            return None;
        }
        let wildcard = || {
            self.oldest(&(
                wildcard_of(host).filter(|_| *part == Part::Host)?,
                Part::Host,
            ))
        };
        let older_wildcard = || wildcard().filter(|(other, _)| *other < own);
        let (other, _) = self
            .oldest(subject)
            .or_else(older_wildcard)
            .filter(|(_, theirs)| *theirs != value)?;
        let [older, younger] =
            [own.min(other), own.max(other)].map(|one| format!("{}/{}", one.namespace, one.name));
        let (reason, what) = match part {
            Part::Host => (
                "HostConflict",
                format!(
                    "the host {host}. The first provides its certificate, and the most specific rule gets each request"
                ),
            ),
            Part::Certificate => (
                "CertificateConflict",
                format!("a certificate for {host}. The first applies"),
            ),
            Part::Path { path, .. } => (
                "PathConflict",
                format!("the path {host}{path}. The first applies"),
            ),
            Part::Default => (
                "PathConflict",
                "a default backend for all hosts. The first applies".to_owned(),
            ),
        };
        let message = format!("The Ingresses {older} and {younger} both have {what}");
        Some(Conflict {
            other: Some(other.clone()),
            reason,
            message,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn ingress(text: &str) -> Ingress {
        let [namespace, name, host, path, secret] = text.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{text}")
        };
        let paths = json!([{"path": path, "pathType": "Prefix", "backend": {}}]);
        serde_json::from_value(json!({"metadata": {"namespace": namespace, "name": name}, "spec": {
            "rules": [{"host": host, "http": {"paths": paths}}], "tls": [{"hosts": [host], "secretName": secret}],
        }})).unwrap()
    }

    #[test]
    fn only_claims_that_displace_another_are_conflicts() {
        let mut claims = Claims::new(Reservations::default());
        assert_eq!(claims.add(&ingress("a one shop.test /x tls")), []);
        assert_eq!(claims.add(&ingress("a any *.apps.test / tls")), []);
        for (text, expect) in [
            ("b two shop.test /x other", Some("HostConflict")),
            ("b two x.apps.test / tls", Some("HostConflict")),
            ("a two shop.test /x/ tls", Some("PathConflict")),
            ("a two shop.test /y other", Some("CertificateConflict")),
            ("a three shop.test /y tls", None),
            ("b two blog.test /x tls", None),
        ] {
            let found = Vec::from_iter(claims.add(&ingress(text)).iter().map(|one| one.reason));
            assert_eq!(found, expect.as_slice(), "{text}");
            claims.remove(&ingress(text));
        }
    }
}
