//! The routes for metrics and resource usage.

use super::{Api, MASTERS, certificates, refusal};
use crate::metrics::{own, resource, summary, text, traffic};
use axum::Router;
use axum::extract::{Extension, Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use euston_tls::PeerIdentity;
use k8s_openapi::jiff::Timestamp;
use serde::Deserialize;

pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/metrics", get(metrics))
        .route("/metrics/resource", get(resources))
        .route("/stats/summary", get(stats))
        .route("/stats/traffic", get(recent_traffic))
        .route("/stats/history", get(traffic_history))
}

type Peer = Option<Extension<PeerIdentity>>;

async fn metrics(State(api): State<Api>, peer: Peer) -> Response {
    match refusal(peer.as_ref(), MASTERS) {
        Some(refusal) => refusal,
        None => {
            let own = own::text(&api.metrics, &api.manager.metrics());
            in_text(own.map(|text| text + &certificates::metrics(&api.config)))
        }
    }
}

async fn resources(State(api): State<Api>, peer: Peer) -> Response {
    match refusal(peer.as_ref(), MASTERS) {
        Some(refusal) => refusal,
        None => in_text(resource::text(
            &api.metrics.machine.read(),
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
    let summary = summary::Summary::new(
        &api.config.node_name,
        &api.metrics.machine.read(),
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
    let recent = api.net.recent_traffic();
    in_json(&traffic::json(&recent, params.namespace.as_deref()))
}

async fn traffic_history(
    State(api): State<Api>,
    peer: Peer,
    Query(params): Query<StatsParams>,
) -> Response {
    if let Some(refusal) = refusal(peer.as_ref(), MASTERS) {
        return refusal;
    }
    let json = api.metrics.history.lock().json(params.namespace.as_deref());
    in_json(&json)
}

pub(super) fn in_json(json: &serde_json::Value) -> Response {
    let headers = [(header::CONTENT_TYPE, "application/json")];
    (headers, json.to_string()).into_response()
}

fn in_text(text: Result<String, prometheus::Error>) -> Response {
    match text {
        Ok(text) => ([(header::CONTENT_TYPE, text::CONTENT_TYPE)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
