//! The route for the recent output of a workload.

use super::{Api, MASTERS, refusal};
use crate::logs::recent::clock::Clocks;
use axum::Router;
use axum::extract::{Extension, Path, Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use euston_api::logs::NODE_PATH;
use euston_tls::PeerIdentity;
use serde::Deserialize;

pub(super) fn routes() -> Router<Api> {
    let path = format!("{NODE_PATH}/{{namespace}}/{{kind}}/{{name}}");
    Router::new().route(&path, get(read))
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Params {
    /// From a server of 0.3.0: the later of `position` and `since`.
    after: i64,
    position: Option<i64>,
    /// Both are by the server's clock, in nanoseconds since 1970.
    since: i64,
    now: Option<i64>,
    tail_lines: Option<usize>,
}

async fn read(
    State(api): State<Api>,
    peer: Option<Extension<PeerIdentity>>,
    Path((namespace, kind, name)): Path<(String, String, String)>,
    Query(params): Query<Params>,
) -> Response {
    if let Some(refusal) = refusal(peer.as_ref(), MASTERS) {
        return refusal;
    }
    let (workload, tail) = ([&*namespace, &*kind, &*name], params.tail_lines);
    let logs = api.manager.recent_logs();
    let clocks = Clocks::compare(params.now);
    let after = params.position.map_or(params.after, |position| {
        clocks.after(position, params.since)
    });
    let logs = clocks.convert(logs.read(workload, after, tail.unwrap_or(usize::MAX)));
    match serde_json::to_vec(&logs) {
        Ok(json) => ([(header::CONTENT_TYPE, "application/json")], json).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
