//! Certificate expiry in the Prometheus text format.

use std::time::SystemTime;

use crate::Certificate;

const EXPIRY: &str = "euston_certificate_expiration_timestamp_seconds";

/// One sample per certificate (name and PEM), and one named `ca` per certificate in `bundle`.
pub fn expiry_metrics(certificates: &[(String, String)], bundle: &str) -> String {
    let mut text = format!(
        "# HELP {EXPIRY} When a certificate in use expires, in seconds since the Unix epoch.\n# TYPE {EXPIRY} gauge\n"
    );
    let named = certificates.iter().map(|(name, pem)| (&name[..], &pem[..]));
    for (name, pem) in named.chain([("ca", bundle)]) {
        for certificate in Certificate::parse_all(pem).unwrap_or_default() {
            let end = certificate.not_after.duration_since(SystemTime::UNIX_EPOCH);
            text += &format!(
                "{EXPIRY}{{name=\"{}\",subject=\"{}\"}} {}\n",
                escape(name),
                escape(&certificate.subject),
                end.unwrap_or_default().as_secs()
            );
        }
    }
    text
}

fn escape(label: &str) -> String {
    let label = label.replace('\\', "\\\\");
    label.replace('"', "\\\"").replace('\n', "\\n")
}
