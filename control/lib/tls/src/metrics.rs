//! Certificate expiry in the Prometheus text format.

use std::time::SystemTime;

use prometheus::{GaugeVec, Opts, Registry, TextEncoder};

use crate::Certificate;

const EXPIRY: &str = "euston_certificate_expiration_timestamp_seconds";
const HELP: &str = "When a certificate in use expires, in seconds since the Unix epoch.";

/// One sample per certificate (name and PEM), and one named `ca` per certificate in `bundle`. Certificates with the
/// same name and subject share a sample, which has the earliest expiry.
pub fn expiry_metrics(certificates: &[(String, String)], bundle: &str) -> String {
    let named = certificates.iter().map(|(name, pem)| (&name[..], &pem[..]));
    let mut parsed = Vec::new();
    for (name, pem) in named.chain([("ca", bundle)]) {
        let chain = Certificate::parse_all(pem).unwrap_or_default();
        parsed.extend(chain.into_iter().map(|certificate| (name, certificate)));
    }
    // The last value of a series counts.
    parsed.sort_by_key(|(_, certificate)| std::cmp::Reverse(certificate.not_after));
    // Only an invalid metric name or label name fails, and both are constant.
    encode(&parsed).unwrap_or_default()
}

fn encode(certificates: &[(&str, Certificate)]) -> prometheus::Result<String> {
    let expiry = GaugeVec::new(Opts::new(EXPIRY, HELP), &["name", "subject"])?;
    for (name, certificate) in certificates {
        let end = certificate.not_after.duration_since(SystemTime::UNIX_EPOCH);
        let sample = expiry.get_metric_with_label_values(&[name, &certificate.subject])?;
        sample.set(end.unwrap_or_default().as_secs_f64());
    }
    let registry = Registry::new();
    registry.register(Box::new(expiry))?;
    TextEncoder::new().encode_to_string(&registry.gather())
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn a_repeated_subject_is_one_escaped_sample_with_the_earliest_expiry() {
        let pem = |year| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, "a\"b");
            params.not_after = date_time_ymd(year, 1, 1);
            params
                .self_signed(&KeyPair::generate().unwrap())
                .unwrap()
                .pem()
        };
        let text = expiry_metrics(&[], &[2031, 2030, 2032].map(pem).concat());
        let expected = format!(
            "# HELP {EXPIRY} {HELP}\n# TYPE {EXPIRY} gauge\n{EXPIRY}{{name=\"ca\",subject=\"a\\\"b\"}} 1893456000\n"
        );
        assert_eq!(text, expected);
    }
}
