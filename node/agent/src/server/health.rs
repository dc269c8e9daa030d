//! `/stats/health`: what the servers' model of health needs from a node.

use std::time::Instant;

use axum::extract::{Extension, State};
use axum::response::Response;
use euston_tls::PeerIdentity;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::metrics::in_json;
use super::{Api, MASTERS, certificates, refusal};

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
    let validity = certificates::current(&api.config).validity().ok();
    let expiry = validity.and_then(|(_, end)| Timestamp::try_from(end).ok());
    in_json(&json!({
        "clock": {"wall": Timestamp::now()},
        "workloads": Value::from_iter(workloads), "disk": disk, "certificatesExpire": expiry,
        "unreachableOwners": api.databases.unreachable_owners(),
    }))
}
