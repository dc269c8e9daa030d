//! Decides whether a Secret needs a new certificate.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use euston_api::ingress::TLS_ACME;
use euston_tls::Certificate;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::{Ingress, IngressTLS};

/// Label on the Secrets that this controller writes.
pub(crate) const MANAGED: &str = "euston.dev/acme";
/// Annotation on them: the directory of the CA that issued the certificate.
pub(crate) const DIRECTORY: &str = "euston.dev/acme-directory";
/// Charts request a certificate from cert-manager with these.
const CERT_MANAGER_ISSUERS: [&str; 2] =
    ["cert-manager.io/cluster-issuer", "cert-manager.io/issuer"];
/// Annotation on the Secrets that cert-manager wrote.
const CERT_MANAGER_SECRET: &str = "cert-manager.io/certificate-name";

/// The first wait after a failed order. Let's Encrypt allows five failed validations of a host per hour.
const RETRY_FIRST: Duration = Duration::from_secs(120);
const RETRY_MAX: Duration = Duration::from_secs(4 * 3600);

/// Whether an Ingress asks for certificates.
pub(crate) fn is_opted_in(ingress: &Ingress) -> bool {
    ingress.metadata.annotations.as_ref().is_some_and(|all| {
        all.get(TLS_ACME).is_some_and(|value| value == "true")
            || CERT_MANAGER_ISSUERS
                .iter()
                .any(|name| all.contains_key(*name))
    })
}

/// The entries of `spec.tls` for which an Ingress asks for certificates.
pub(crate) fn requests(ingress: &Ingress) -> impl Iterator<Item = &IngressTLS> {
    let is_wanted = is_opted_in(ingress) && ingress.metadata.deletion_timestamp.is_none();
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
    Order,
    /// No order can succeed, for this reason.
    Reject(String),
}

pub(crate) fn plan(
    hosts: &BTreeSet<String>,
    secret: Option<&Secret>,
    directory: &str,
    now: SystemTime,
) -> Plan {
    if hosts.is_empty() {
        return Plan::Reject("its entry in spec.tls lists no hosts".to_owned());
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
    let chain = secret.data.as_ref().and_then(|data| data.get("tls.crt"));
    let chain = chain.and_then(|chain| std::str::from_utf8(&chain.0).ok());
    let is_other_ca = annotation(DIRECTORY).is_some_and(|issued_by| issued_by != directory);
    match chain.and_then(|chain| time_to_renewal(chain, hosts, now)) {
        Some(left) if !is_other_ca => Plan::Keep(left),
        _ => Plan::Order,
    }
}

/// The time until a third of a certificate's lifetime is left. `None` if that has passed or it does not cover `hosts`.
pub(crate) fn time_to_renewal(
    chain: &str,
    hosts: &BTreeSet<String>,
    now: SystemTime,
) -> Option<Duration> {
    let certificate = Certificate::parse(chain).ok()?;
    let names = certificate.names().ok()?;
    let lifetime = certificate
        .not_after
        .duration_since(certificate.not_before)
        .ok()?;
    let left = (certificate.not_after - lifetime / 3)
        .duration_since(now)
        .ok()?;
    hosts
        .iter()
        .all(|host| names.contains(host))
        .then_some(left)
}

/// The wait after this many failed orders in a row.
pub(crate) fn retry_delay(failures: u32) -> Duration {
    let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
    RETRY_FIRST.saturating_mul(factor).min(RETRY_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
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
            ("a.example", Some(&own), 61, "Order"),
            ("a.example c.example", Some(&own), 1, "Order"),
            ("a.example", Some(&staging), 1, "Order"),
            ("a.example", Some(&emptied), 1, "Order"),
            ("a.example", Some(&migrated), 1, "Keep 59"),
            ("a.example", Some(&migrated), 61, "Order"),
            ("a.example", Some(&foreign), 61, "lacks the label"),
            ("a.example", Some(&immutable), 61, "immutable"),
            ("*.example", None, 1, "wildcard"),
            ("", None, 1, "no hosts"),
        ] {
            let wanted = hosts.split_whitespace().map(str::to_owned).collect();
            let got = match plan(&wanted, secret, CA, SystemTime::UNIX_EPOCH + DAY * day) {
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
            ingress((CERT_MANAGER_ISSUERS[0], "prod"), "b", "shop"),
            ingress((TLS_ACME, "false"), "c", "shop"),
            ingress((TLS_ACME, "true"), "d", "other"),
        ];
        assert_eq!(Vec::from_iter(hosts(all.iter(), "shop")), ["a", "b"]);
    }

    #[test]
    fn retries_slow_down() {
        let minutes = [1, 2, 5, 8, u32::MAX].map(|failures| retry_delay(failures).as_secs() / 60);
        assert_eq!(minutes, [2, 4, 32, 240, 240]);
    }
}
