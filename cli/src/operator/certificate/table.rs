//! The output of `euston certificate check`. Pure.

use std::time::{Duration, SystemTime};

use euston_plane::certificate::renewer::{CA_NOTICE, timestamp};
use euston_plane::certificate::report::{Machine, State};
use euston_tls::Certificate;
use jiff::Timestamp;
use serde::Serialize;

use crate::common::output;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Renewal begins about 120 days before expiry, so a certificate with less than this left is not being renewed.
const NOTICE: Duration = Duration::from_secs(30 * 24 * 60 * 60);

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Row {
    pub(super) machine: String,
    pub(super) name: String,
    subject: String,
    issuer: String,
    pub(super) fingerprint: String,
    not_before: Timestamp,
    not_after: Timestamp,
    days_left: u64,
    /// `ok`, `expiring`, `expired` or `not yet valid`.
    pub(super) status: &'static str,
}

/// One row per distinct certificate, and a sentence for each machine or certificate that is unreadable.
pub(super) fn rows(machines: &[Machine], now: SystemTime) -> (Vec<Row>, Vec<String>) {
    let (mut rows, mut problems) = (Vec::new(), Vec::new());
    let mut seen = std::collections::HashSet::new();
    for machine in machines {
        let State::Reported(report) = &machine.state else {
            problems.extend(machine.problem());
            continue;
        };
        let own = report
            .certificates
            .iter()
            .map(|(name, pem)| (&name[..], pem));
        for (name, pem) in [("ca", &report.trust)].into_iter().chain(own) {
            match Certificate::parse_all(pem) {
                Ok(all) => {
                    let all = all.iter().map(|one| row(&machine.name, name, one, now));
                    rows.extend(all.filter(|row| seen.insert(row.fingerprint.clone())));
                }
                Err(error) => problems.push(format!("{name} of {}: {error}", machine.label())),
            }
        }
    }
    (rows, problems)
}

fn row(machine: &str, name: &str, certificate: &Certificate, now: SystemTime) -> Row {
    let left = certificate
        .not_after
        .duration_since(now)
        .unwrap_or_default();
    let notice = if name == "ca" { CA_NOTICE } else { NOTICE };
    Row {
        machine: machine.to_owned(),
        name: name.to_owned(),
        subject: certificate.subject.clone(),
        issuer: certificate.issuer.clone(),
        fingerprint: certificate.fingerprint().to_string(),
        not_before: timestamp(certificate.not_before),
        not_after: timestamp(certificate.not_after),
        days_left: left.as_secs() / DAY.as_secs(),
        status: match certificate.is_valid(now) {
            true if left < notice => "expiring",
            true => "ok",
            false if left.is_zero() => "expired",
            false => "not yet valid",
        },
    }
}

pub(super) fn text(rows: &[Row]) -> String {
    let cells = |row: &Row| {
        vec![
            row.machine.clone(),
            row.name.clone(),
            row.issuer.clone(),
            row.not_after.strftime("%Y-%m-%d %H:%MZ").to_string(),
            row.days_left.to_string(),
            row.status.to_owned(),
        ]
    };
    let header = [
        "MACHINE",
        "CERTIFICATE",
        "ISSUER",
        "EXPIRES",
        "DAYS LEFT",
        "STATUS",
    ];
    output::table(&header, &rows.iter().map(cells).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_follows_the_clock() {
        let dir = tempfile::tempdir().unwrap();
        let authority = euston_tls::Authority::load_or_create(dir.path()).unwrap();
        let leaf = Certificate::parse(&authority.issue_client("a", &[]).unwrap().cert_pem).unwrap();
        let now = SystemTime::now();
        for (at, expect) in [
            (now - DAY, "not yet valid"),
            (now + DAY * 330, "ok"),
            (now + DAY * 340, "expiring"),
            (now + DAY * 366, "expired"),
        ] {
            assert_eq!(row("s1", "admin", &leaf, at).status, expect);
        }
    }
}
