//! Resource usage of pods and the node, in the kubelet's formats.
//!
//! - [`resource`] serves `/metrics/resource`, [`summary`] `/stats/summary` (for `kubectl top`), and [`own`] `/metrics`.
//! - [`traffic`] serves `/stats/traffic` and the workload metrics of `/metrics`.
//! - [`machine`] samples the machine, and [`text`] writes the Prometheus text format.
//!
//! Sandboxes keep their own counters. A sample every few seconds makes current usage an average over the last seconds,
//! not over the pod's lifetime.

pub(crate) mod machine;
mod own;
mod resource;
mod summary;
mod text;
mod traffic;

pub(crate) use own::Counters;

use crate::manager::Manager;
use crate::node::Node;
use crate::server::{Api, MASTERS, refusal};
use axum::Router;
use axum::extract::{Extension, Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use euston_sandbox::Usage;
use euston_tls::PeerIdentity;
use k8s_openapi::jiff::Timestamp;
use serde::Deserialize;
use std::time::{Duration, Instant};

/// The interval between marks; recent usage covers one to two intervals. Marking 10,000 pods takes
/// a few milliseconds.
const MARK_EVERY: Duration = Duration::from_secs(10);

/// What one pod uses.
pub(crate) struct PodMetrics {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) started: Option<Timestamp>,
    /// Its containers that run, by name.
    pub(crate) containers: Vec<(String, Usage)>,
}

/// Sets the marks until shutdown.
pub(crate) async fn keep(node: std::sync::Arc<Node>, manager: Manager) {
    let mut ticks = tokio::time::interval(MARK_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    ticks.tick().await;
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = node.shutdown.cancelled() => return,
        }
        node.machine.mark();
        manager.mark();
        node.net.traffic().mark(Instant::now());
    }
}

pub(crate) fn routes() -> Router<Api> {
    Router::new()
        .route("/metrics", get(metrics))
        .route("/metrics/resource", get(resources))
        .route("/stats/summary", get(stats))
        .route("/stats/traffic", get(recent_traffic))
}

type Peer = Option<Extension<PeerIdentity>>;

async fn metrics(State(api): State<Api>, peer: Peer) -> Response {
    match refusal(peer.as_ref(), MASTERS) {
        Some(refusal) => refusal,
        None => {
            let own = own::text(&api.node, &api.manager.metrics());
            in_text(own.map(|text| text + &crate::server::certificates::metrics(&api.node.config)))
        }
    }
}

async fn resources(State(api): State<Api>, peer: Peer) -> Response {
    match refusal(peer.as_ref(), MASTERS) {
        Some(refusal) => refusal,
        None => in_text(resource::text(
            &api.node.machine.read(),
            &api.manager.metrics(),
            Timestamp::now(),
        )),
    }
}

/// The query of the kubelet's endpoint of the same name. Only CPU and memory are reported in any
/// case.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct StatsParams {
    /// Euston's extension: only the pods of this namespace.
    namespace: Option<String>,
}

async fn stats(State(api): State<Api>, peer: Peer, Query(params): Query<StatsParams>) -> Response {
    if let Some(refusal) = refusal(peer.as_ref(), MASTERS) {
        return refusal;
    }
    let mut pods = api.manager.metrics();
    if let Some(namespace) = &params.namespace {
        pods.retain(|pod| pod.namespace == *namespace);
    }
    let node = &api.node;
    let summary = summary::Summary::new(
        &node.config.node_name,
        &node.machine.read(),
        &pods,
        Timestamp::now(),
    );
    match serde_json::to_vec(&summary) {
        Ok(json) => ([(header::CONTENT_TYPE, "application/json")], json).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

async fn recent_traffic(
    State(api): State<Api>,
    peer: Peer,
    Query(params): Query<StatsParams>,
) -> Response {
    if let Some(refusal) = refusal(peer.as_ref(), MASTERS) {
        return refusal;
    }
    let json = traffic::json(&api.node.net.recent_traffic(), params.namespace.as_deref());
    (
        [(header::CONTENT_TYPE, "application/json")],
        json.to_string(),
    )
        .into_response()
}

fn in_text(text: Result<String, prometheus::Error>) -> Response {
    match text {
        Ok(text) => ([(header::CONTENT_TYPE, text::CONTENT_TYPE)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// The start time of something with this age.
pub(crate) fn since(now: Timestamp, age: Duration) -> Timestamp {
    now.checked_sub(age).unwrap_or(now)
}

#[cfg(test)]
pub(crate) mod samples {
    use super::*;
    use euston_sandbox::Recent;

    /// A pod that has run for 100 s and used 3 s of CPU time, half a second of it in the last ten.
    pub(crate) fn pod() -> PodMetrics {
        PodMetrics {
            namespace: "shop".into(),
            name: "web".into(),
            uid: "u1".into(),
            started: Some("2026-01-02T03:04:05Z".parse().unwrap()),
            containers: vec![(
                "app".into(),
                Usage {
                    memory_bytes: 1 << 20,
                    memory_peak_bytes: 3 << 20,
                    cpu_time: Duration::from_secs(3),
                    age: Duration::from_secs(100),
                    recent: Recent {
                        window: Duration::from_secs(10),
                        cpu_time: Duration::from_millis(500),
                        memory_bytes: 2 << 20,
                    },
                    ..Usage::default()
                },
            )],
        }
    }

    pub(crate) fn now() -> Timestamp {
        "2026-01-02T03:06:00Z".parse().unwrap()
    }
}
