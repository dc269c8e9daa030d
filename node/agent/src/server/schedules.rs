//! The route by which the schedule controller runs a container's cron triggers.

use super::{Api, MASTERS, refusal};
use axum::body::Bytes;
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use euston_runtime::schedule::RunRequest;
use euston_tls::PeerIdentity;

pub(super) async fn run(
    State(api): State<Api>,
    peer: Option<Extension<PeerIdentity>>,
    body: Bytes,
) -> Response {
    if let Some(refusal) = refusal(peer.as_ref(), MASTERS) {
        return refusal;
    }
    let request: RunRequest = match serde_json::from_slice(&body) {
        Ok(request) => request,
        Err(error) => {
            return (StatusCode::BAD_REQUEST, format!("invalid request: {error}")).into_response();
        }
    };
    let live = (api.manager).live(&request.namespace, &request.pod, &request.container);
    let state = match live {
        Ok(live) => live.application.run_schedule(&request).await,
        Err(_) => request.without_container(),
    };
    serde_json::json!(state).to_string().into_response()
}
