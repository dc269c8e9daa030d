//! Fuzz targets for audit policies, admission configurations, the traffic reports and logs of nodes, and what OIDC providers and their clients send. `control/fuzz` has their binaries;
//! see docs/internals/fuzzing.md. Not part of the public interface.

use euston_access::{Action, RequestAttributes, User};
use fuzz_support::Target;

use crate::access::oidc::Settings;
use crate::access::oidc::verify::{Keys, Verifier};
use crate::admission::PodSecurityConfig;
use crate::audit::Policy;
use crate::endpoints::usage::history::{self, History};
use crate::endpoints::usage::traffic::{self, Traffic};
use crate::endpoints::workload_logs::merge::{Merge, Options};

/// All targets of this crate.
pub const TARGETS: &[Target] = &[
    ("audit_policy", audit_policy),
    ("oidc_token", oidc_token),
    ("node_traffic", node_traffic),
    ("workload_logs", workload_logs),
    ("admission_config", admission_config),
];

/// An AdmissionConfiguration, and after a zero byte the file that it may name, are accepted or rejected with a message.
///
/// # Panics
/// If the message is empty.
pub fn admission_config(data: &[u8]) {
    let mut files = data.splitn(2, |byte| *byte == 0);
    let mut next = || files.next().unwrap_or_default();
    if let Err(message) = PodSecurityConfig::parse(next(), |_| Ok(next().to_vec())) {
        assert!(!message.is_empty());
    }
}

/// Two lines: a query and a node's response. The merged lines are in order, and the cursor is accepted in the next request.
///
/// # Panics
/// If one of these does not hold.
pub fn workload_logs(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (query, response) = text.split_once('\n').unwrap_or((&text, ""));
    let Ok(options) = Options::parse(query) else {
        return;
    };
    let mut merge = Merge::new(&options);
    for node in ["a", "b"] {
        merge.add(node, serde_json::from_str(response).ok());
    }
    let logs = merge.finish();
    assert!(logs.lines.is_sorted_by_key(|line| line.time));
    assert!(Options::parse(&format!("cursor={}", logs.cursor)).is_ok());
}

/// A node's traffic report or history is rejected, or sums to finite rates and ordered percentiles.
///
/// # Panics
/// If it does not.
pub fn node_traffic(data: &[u8]) {
    if let Ok(node) = History::read(data) {
        let all = history::extend(
            Vec::new(),
            [&node, &node],
            None,
            jiff::Timestamp::UNIX_EPOCH,
        );
        let mut minutes = all.iter().flat_map(|workload| &workload.history);
        assert!(minutes.all(|minute| minute.requests_per_second.is_finite()));
    }
    let Ok(node) = Traffic::read(data) else {
        return;
    };
    for workload in traffic::workloads([&node, &node], None, jiff::Timestamp::UNIX_EPOCH) {
        let rates = [workload.requests_per_second, workload.errors_per_second];
        assert!(rates.iter().all(|rate| rate.is_finite() && *rate >= 0.0));
        if let Some(latency) = workload.latency_seconds {
            assert!([0.0, latency.p50, latency.p95, latency.p99, 10.001].is_sorted());
        }
    }
}

/// A policy is rejected with a message, or decides about requests.
///
/// # Panics
/// If the message is empty.
pub fn audit_policy(data: &[u8]) {
    match Policy::parse(data) {
        Err(message) => assert!(!message.is_empty()),
        Ok(policy) => {
            let (verb, path) = ("get", "/version");
            for asked in [
                RequestAttributes::Path { verb, path },
                RequestAttributes::Resource(Action::default()),
            ] {
                policy.decide(&User::anonymous(), &asked);
            }
        }
    }
}

/// Three lines: a key set, a token and claims. Claims never yield a reserved name, and only a token of the issuer verifies.
///
/// # Panics
/// If one of these does not hold.
pub fn oidc_token(data: &[u8]) {
    let verifier = Verifier::new(Settings {
        issuer_url: "https://a".to_owned(),
        client_id: "c".to_owned(),
        username_claim: "email".to_owned(),
        groups_claim: Some("groups".to_owned()),
        signing_algs: vec!["RS256".to_owned(), "ES256".to_owned()],
        ..Settings::default()
    });
    let verifier = verifier.expect("the settings are valid");
    let mut lines = data.splitn(3, |byte| *byte == b'\n');
    let mut next = || lines.next().unwrap_or_default();
    let keys = Keys::parse(next()).unwrap_or_default();
    let token = String::from_utf8_lossy(next());
    assert!(verifier.verify(&token, &keys).is_err() || verifier.is_issuer_of(&token));
    if let Ok(user) = verifier.user(&serde_json::from_slice(next()).unwrap_or_default()) {
        let names = user.groups.iter().chain([&user.name]);
        assert!(
            names
                .filter(|name| name.starts_with("system:"))
                .eq(["system:authenticated"])
        );
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const OIDC: &str = r#"{"keys":[{"kty":"RSA","n":"AQAB","e":"AQAB"},{"kty":"EC","crv":"P-256","x":"AA","y":"AA"}]}
eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJodHRwczovL2EifQ.AAAA
{"email":"a@b","email_verified":true,"groups":["dev","system:masters"]}"#;

    const TRAFFIC: &str = r#"{"windowSeconds":12.5,"workloads":[{"namespace":"a","kind":"Pod","name":"b","requests":9,"errors":1,
"durationBuckets":[1,0,0,3,0,0,0,0,0,0,0,0,0,5],"queued":0,"coldStarts":1,"traps":0,"pods":[{"name":"b","requests":9}]}],
"calls":[{"from":{"namespace":"","kind":"External","name":"ingress"},"to":{"namespace":"a","kind":"Pod","name":"b"},"requests":9,"errors":1}],
"minutes":[{"start":60,"traffic":{"windowSeconds":60,"workloads":[{"namespace":"a","kind":"Pod","name":"b","requests":1,"errors":0,
"durationBuckets":[1,0,0,0,0,0,0,0,0,0,0,0,0,0],"queued":0,"coldStarts":0,"traps":0}]}}]}"#;

    const LOGS: &str = r#"tailLines=3&sinceTime=2026-01-01T00:00:00Z&cursor=a:5,b:7
{"lines":[{"time":"2026-01-02T00:00:00Z","pod":"p","container":"c","standby":false,"stream":"stdout","text":"x"}],"traps":[],"position":9,"gap":false}"#;

    const ADMISSION: &str = "apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins: [{name: PodSecurity, path: a}]\0apiVersion: pod-security.admission.config.k8s.io/v1
kind: PodSecurityConfiguration
defaults: {enforce: baseline, enforce-version: v1.30}
exemptions: {usernames: [a], namespaces: [b], runtimeClasses: [c]}";

    #[test]
    fn seeds_pass() {
        let seeds = [
            ("audit_policy", Policy::DEFAULT.into()),
            ("oidc_token", OIDC.into()),
            ("node_traffic", TRAFFIC.into()),
            ("workload_logs", LOGS.into()),
            ("admission_config", ADMISSION.into()),
        ];
        let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/../fuzz/corpus");
        fuzz_support::replay(corpus.as_ref(), TARGETS, &seeds);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(21),
            failure_persistence: None,
            ..ProptestConfig::with_cases(128)
        })]

        #[test]
        fn edited_seeds_pass(at in any::<usize>(), length in 0..12usize, text in "[ -~]{0,4}") {
            for ((_, target), seed) in TARGETS.iter().zip([Policy::DEFAULT, OIDC, TRAFFIC, LOGS, ADMISSION]) {
                let (mut edited, start) = (seed.to_owned(), at % (seed.len() - length));
                edited.replace_range(start..start + length, &text);
                target(edited.as_bytes());
            }
        }
    }
}
