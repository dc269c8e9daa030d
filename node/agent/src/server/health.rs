//! `/stats/health`: what the servers' model of health needs from a node.

use std::time::Instant;

use axum::extract::{Extension, State};
use axum::response::Response;
use euston_tls::PeerIdentity;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::metrics::in_json;
use super::{Api, MASTERS, certificates, refusal};

/// The failing routes, and the ports, in a report.
const LISTED_MAX: usize = 500;

fn subject([namespace, kind, name]: [&str; 3]) -> Value {
    json!({"namespace": namespace, "kind": kind, "name": name})
}

pub(super) async fn report(
    State(api): State<Api>,
    peer: Option<Extension<PeerIdentity>>,
) -> Response {
    if let Some(refusal) = refusal(peer.as_ref(), MASTERS) {
        return refusal;
    }
    let dir = api.config.data_dir.clone();
    let disk = tokio::task::spawn_blocking(move || rustix::fs::statvfs(dir).ok()).await;
    let disk = disk.ok().flatten().map(|fs| {
        let [free, total] =
            [fs.f_bavail, fs.f_blocks].map(|blocks| blocks.saturating_mul(fs.f_frsize));
        json!({"freeBytes": free, "totalBytes": total})
    });
    let latest = api.net.traffic().latest(Instant::now());
    let workloads = latest.iter().map(|(workload, counts)| {
        let [namespace, kind, name] = workload.parts();
        json!({
            "namespace": namespace, "kind": kind, "name": name,
            "requests": counts.requests.iter().sum::<u64>(), "errors": counts.requests[4],
            "shed": counts.shed, "unanswered": counts.unanswered, "outlierFailures": counts.outlier_failures,
        })
    });
    let routes = api.net.traffic().failing_routes(Instant::now());
    let routes = routes.iter().map(|(route, counts)| {
        json!({"subject": subject(route.parts()), "requests": counts.requests, "errors": counts.errors, "cause": counts.cause})
    });
    let ports = api.net.traffic().port_errors().into_iter();
    let ports = ports.map(|(of, error)| json!({"subject": subject(of.parts()), "error": error}));
    let validity = certificates::current(&api.config).validity().ok();
    let expiry = validity.and_then(|(_, end)| Timestamp::try_from(end).ok());
    in_json(&json!({
        "clock": {"wall": Timestamp::now()},
        "workloads": Value::from_iter(workloads), "disk": disk, "certificatesExpire": expiry,
        "unreachableOwners": api.databases.unreachable_owners(),
        "routes": Value::from_iter(routes.take(LISTED_MAX)), "ports": Value::from_iter(ports.take(LISTED_MAX)),
    }))
}
