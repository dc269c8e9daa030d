//! Explains why a running server is not ready, from the events of its readiness probe. No I/O.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde_json::Value;

use super::progress::Progress;
use crate::developer::deploy::cluster::json::{condition, text};

/// In the message of a failed TCP probe, this precedes the addresses that are open.
const LISTENS_ON: &str = "; the pod listens on ";

/// The port that a running pod has yet to open.
pub(crate) fn awaited_port(pod: &Value) -> Option<u64> {
    let port = pod["spec"]["containers"][0]["readinessProbe"]["tcpSocket"]["port"].as_u64();
    port.filter(|_| {
        pod["status"]["phase"] == "Running" && condition(pod, "Ready", "True").is_none()
    })
}

/// A server may open other ports first, so these count as a mistake only if it `is_overdue`.
pub(crate) fn diagnose(port: u64, events: &[Value], is_overdue: bool) -> Progress {
    let lists = events.iter().filter_map(|event| {
        let (_, list) = text(&event["message"]).split_once(LISTENS_ON)?;
        Some((text(&event["lastTimestamp"]), list))
    });
    let Some((_, list)) = lists.max() else {
        return Progress::Pending(format!(
            "the server runs, but does not listen on port {port}"
        ));
    };
    let mut open = list.split(", ").flat_map(str::parse::<SocketAddr>);
    if let Some(at) = open.find(|at| u64::from(at.port()) == port) {
        return Progress::Blocked(format!(
            "the server listens on {at}, which only its own pod can reach; make it listen on 0.0.0.0:{port}"
        ));
    }
    let ports = list.split(", ").flat_map(str::parse::<SocketAddr>);
    let lines = BTreeSet::from_iter(ports.map(|at| format!("`port = {}`", at.port())));
    let lines = Vec::from_iter(lines).join(" or ");
    let why = format!(
        "the server listens on {list}, and not on port {port}; write {lines} at the top of euston.toml, or pass --port"
    );
    match is_overdue {
        true => Progress::Blocked(format!(
            "{why}, or use --timeout if it opens that port later"
        )),
        false => Progress::Pending(why),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_wrong_address_ends_the_wait() {
        for (open, is_overdue, expected) in [
            (None, true, "Pending(\"the server runs"),
            (
                Some("[::]:90"),
                false,
                "Pending(\"the server listens on [::]:90, and not",
            ),
            (
                Some("[::]:90"),
                true,
                "Blocked(\"the server listens on [::]:90, and not on port 80; write `port = 90`",
            ),
            (
                Some("0.0.0.0:90, [::1]:80"),
                false,
                "Blocked(\"the server listens on [::1]:80, which",
            ),
        ] {
            let event = open.map(|list| json!({"message": format!("refused{LISTENS_ON}{list}")}));
            let found = format!("{:?}", diagnose(80, event.as_slice(), is_overdue));
            assert!(found.starts_with(expected), "{found}");
        }
    }
}
