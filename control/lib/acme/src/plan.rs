//! Decides whether a Secret needs a new certificate.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use euston_gateway::ingress::wants_acme;
use euston_tls::Certificate;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::{Ingress, IngressTLS};

/// Label on the Secrets that this controller writes.
pub(crate) const MANAGED: &str = "euston.dev/acme";
/// Annotation on them: the directory of the CA that issued the certificate.
pub(crate) const DIRECTORY: &str = "euston.dev/acme-directory";
/// Annotation on them: the time of the last renewal.
pub(crate) const RENEWED: &str = "euston.dev/acme-renewed";
/// Annotation on the Secrets that cert-manager wrote.
const CERT_MANAGER_SECRET: &str = "cert-manager.io/certificate-name";

/// The shortest time between two renewals that the CA brings forward. Without it, a CA that suggests renewing every
/// certificate at once would cause an order after each order.
const EARLY_RENEWAL_INTERVAL: Duration = Duration::from_secs(86_400);

/// The entries of `spec.tls` for which an Ingress asks for certificates.
pub(crate) fn requests(ingress: &Ingress) -> impl Iterator<Item = &IngressTLS> {
    let is_wanted = wants_acme(&ingress.metadata) && ingress.metadata.deletion_timestamp.is_none();
    let spec = ingress.spec.iter().filter(move |_| is_wanted);
    spec.flat_map(|spec| spec.tls.iter().flatten())
}

/// The hosts that these Ingresses want in the certificate of `secret`.
pub(crate) fn hosts<'a>(
    ingresses: impl Iterator<Item = &'a Ingress>,
    secret: &str,
) -> BTreeSet<String> {
    let entries = ingresses.flat_map(requests);
    let entries = entries.filter(|tls| tls.secret_name.as_deref() == Some(secret));
    entries
        .flat_map(|tls| tls.hosts.iter().flatten().cloned())
        .collect()
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    /// The certificate is due for renewal after this long.
    Keep(Duration),
    /// The certificate is due for renewal.
    Renew,
    /// There is no certificate for these hosts from this CA.
    Order,
    /// No order can succeed, for this reason.
    Reject(String),
}

/// The certificate chain of a Secret, in PEM.
pub(crate) fn chain(secret: &Secret) -> Option<&str> {
    std::str::from_utf8(&secret.data.as_ref()?.get("tls.crt")?.0).ok()
}

/// `suggested` is the time of renewal that the CA suggests for the Secret's certificate.
pub(crate) fn plan(
    hosts: &BTreeSet<String>,
    secret: Option<&Secret>,
    directory: &str,
    suggested: Option<SystemTime>,
    now: SystemTime,
) -> Plan {
    if hosts.is_empty() {
        return Plan::Reject(
            "its entry in spec.tls lists no hosts, or its listener has no hostname".to_owned(),
        );
    }
    if let Some(host) = hosts.iter().find(|host| host.starts_with('*')) {
        return Plan::Reject(format!(
            "the HTTP-01 challenge cannot validate the wildcard {host}"
        ));
    }
    let Some(secret) = secret else {
        return Plan::Order;
    };
    let annotation = |name| secret.metadata.annotations.as_ref()?.get(name);
    let is_managed = secret
        .metadata
        .labels
        .as_ref()
        .is_some_and(|all| all.contains_key(MANAGED));
    // Otherwise the right to write Ingresses would allow overwriting any Secret of the namespace.
    if !is_managed && annotation(CERT_MANAGER_SECRET).is_none() {
        return Plan::Reject(format!(
            "the Secret exists and lacks the label {MANAGED}; delete it, or add the label to allow replacing its content"
        ));
    }
    if secret.immutable == Some(true) {
        return Plan::Reject("the Secret is immutable".to_owned());
    }
    let is_other_ca = annotation(DIRECTORY).is_some_and(|issued_by| issued_by != directory);
    let certificate = chain(secret).and_then(|chain| covering(chain, hosts));
    let Some(certificate) = certificate.filter(|_| !is_other_ca) else {
        return Plan::Order;
    };
    let renewed = annotation(RENEWED).and_then(|time| time.parse::<jiff::Timestamp>().ok());
    let due = renewal_time(&certificate, suggested, renewed.map(SystemTime::from));
    due.duration_since(now).map_or(Plan::Renew, Plan::Keep)
}

/// The first certificate of `chain`, if it is for all `hosts`.
pub(crate) fn covering(chain: &str, hosts: &BTreeSet<String>) -> Option<Certificate> {
    let certificate = Certificate::parse(chain).ok()?;
    let names = certificate.names().ok()?;
    let is_covered = hosts.iter().all(|host| names.contains(host));
    is_covered.then_some(certificate)
}

/// When a third of the lifetime is left, or as suggested, but with at least a tenth left for retries.
pub(crate) fn renewal_time(
    certificate: &Certificate,
    suggested: Option<SystemTime>,
    renewed: Option<SystemTime>,
) -> SystemTime {
    let end = certificate.not_after;
    let lifetime = end
        .duration_since(certificate.not_before)
        .unwrap_or_default();
    let default = end - lifetime / 3;
    let Some(suggested) = suggested else {
        return default;
    };
    let earliest = renewed.map_or(suggested, |at| default.min(at + EARLY_RENEWAL_INTERVAL));
    suggested.max(earliest).min(end - lifetime / 10)
}

#[cfg(test)]
mod tests {
    use super::*;
    use euston_api::ingress::TLS_ACME;
    use k8s_openapi::ByteString;
    use serde_json::{Value, json};

    const DAY: Duration = Duration::from_secs(86_400);
    const CA: &str = "https://ca.example/";

    /// Has a certificate for `a.example` and `b.example` that is valid for the first 90 days of 1970.
    fn secret(metadata: Value) -> Secret {
        let mut params =
            rcgen::CertificateParams::new(["a.example".into(), "b.example".into()]).unwrap();
        params.not_before = rcgen::date_time_ymd(1970, 1, 1);
        params.not_after = rcgen::date_time_ymd(1970, 4, 1);
        let pem = params
            .self_signed(&rcgen::KeyPair::generate().unwrap())
            .unwrap()
            .pem();
        Secret {
            metadata: serde_json::from_value(metadata).unwrap(),
            data: Some([("tls.crt".to_owned(), ByteString(pem.into()))].into()),
            ..Secret::default()
        }
    }

    #[test]
    fn a_certificate_is_ordered_when_it_is_missing_due_or_wrong() {
        let own = secret(json!({"labels": {MANAGED: "true"}, "annotations": {DIRECTORY: CA}}));
        let staging = secret(
            json!({"labels": {MANAGED: "true"}, "annotations": {DIRECTORY: "https://staging/"}}),
        );
        let migrated = secret(json!({"annotations": {CERT_MANAGER_SECRET: "a"}}));
        let foreign = secret(json!({}));
        let emptied = Secret {
            data: None,
            ..own.clone()
        };
        let immutable = Secret {
            immutable: Some(true),
            ..own.clone()
        };
        for (hosts, secret, day, expect) in [
            ("a.example", None, 1, "Order"),
            ("a.example", Some(&own), 1, "Keep 59"),
            ("a.example b.example", Some(&own), 59, "Keep 1"),
            ("a.example", Some(&own), 61, "Renew"),
            ("a.example c.example", Some(&own), 1, "Order"),
            ("a.example", Some(&staging), 1, "Order"),
            ("a.example", Some(&emptied), 1, "Order"),
            ("a.example", Some(&migrated), 1, "Keep 59"),
            ("a.example", Some(&migrated), 61, "Renew"),
            ("a.example", Some(&foreign), 61, "lacks the label"),
            ("a.example", Some(&immutable), 61, "immutable"),
            ("*.example", None, 1, "wildcard"),
            ("", None, 1, "no hosts"),
        ] {
            let wanted = hosts.split_whitespace().map(str::to_owned).collect();
            let got = match plan(
                &wanted,
                secret,
                CA,
                None,
                SystemTime::UNIX_EPOCH + DAY * day,
            ) {
                Plan::Keep(left) => format!("Keep {}", left.as_secs() / DAY.as_secs()),
                other => format!("{other:?}"),
            };
            assert!(got.contains(expect), "{hosts} on day {day}: {got}");
        }
    }

    #[test]
    fn ingresses_that_opt_in_and_share_a_secret_share_a_certificate() {
        let ingress = |annotation: (&str, &str), host: &str, secret: &str| -> Ingress {
            let tls = json!([{"hosts": [host], "secretName": secret}]);
            let metadata = json!({"annotations": {annotation.0: annotation.1}});
            serde_json::from_value(json!({"metadata": metadata, "spec": {"tls": tls}})).unwrap()
        };
        let all = [
            ingress((TLS_ACME, "true"), "a", "shop"),
            ingress(("cert-manager.io/cluster-issuer", "prod"), "b", "shop"),
            ingress((TLS_ACME, "false"), "c", "shop"),
            ingress((TLS_ACME, "true"), "d", "other"),
        ];
        assert_eq!(Vec::from_iter(hosts(all.iter(), "shop")), ["a", "b"]);
    }

    #[test]
    fn the_suggestion_of_the_ca_applies_within_bounds() {
        let on = |day| SystemTime::UNIX_EPOCH + DAY * day;
        let hosts = ["a.example".to_owned()].into();
        for (suggested, renewed, expect) in [
            (5, "", Plan::Renew),
            (20, "", Plan::Keep(DAY * 10)),
            (70, "", Plan::Keep(DAY * 60)),
            (500, "", Plan::Keep(DAY * 71)),
            (5, "1970-01-11T00:00:00Z", Plan::Keep(DAY)),
            (5, "1970-01-02T00:00:00Z", Plan::Renew),
            (5, "9000-01-01T00:00:00Z", Plan::Keep(DAY * 50)),
        ] {
            let own =
                secret(json!({"labels": {MANAGED: "true"}, "annotations": {RENEWED: renewed}}));
            let got = plan(&hosts, Some(&own), CA, Some(on(suggested)), on(10));
            assert_eq!(got, expect, "day {suggested}, renewed {renewed}");
        }
    }
}
