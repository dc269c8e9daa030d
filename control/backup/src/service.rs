//! The routes behind `euston snapshot save` and `euston backup save`.

use axum::Router;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use euston_apiserver::MASTERS;
use euston_machine::describe;
use euston_management::may_everything;
use http::{Extensions, HeaderMap, HeaderValue, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use raft_store::{Backup, Store};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

use crate::source::Source;

/// The route of archives.
pub const ARCHIVE_PATH: &str = "/euston/v1/backup";
/// The route of snapshots.
pub const PATH: &str = "/euston/v1/snapshot";
/// The response header with the approximate size in bytes.
pub const BYTES_ABOUT: &str = "euston-bytes-about";
/// Chunks of about 1 MiB that are buffered for a slow client before backpressure applies.
const CHUNKS_AHEAD: usize = 2;

/// Serves the contents of `store` as of the request, to administrators and servers.
pub fn router(store: Store, source: Source) -> Router {
    let archives = Router::new().route(ARCHIVE_PATH, get(serve_archive));
    let snapshots = Router::new().route(PATH, get(serve)).with_state(store);
    snapshots.merge(archives.with_state(source))
}

fn forbidden() -> Response {
    let why = format!("only members of {MASTERS} may read a snapshot\n");
    (StatusCode::FORBIDDEN, why).into_response()
}

#[derive(serde::Deserialize)]
struct ArchiveParams {
    /// Clients of release 0.1.0 do not set it, and cannot read an archive with volumes.
    #[serde(default)]
    volumes: bool,
}

async fn serve_archive(
    State(source): State<Source>,
    Query(params): Query<ArchiveParams>,
    extensions: Extensions,
) -> Response {
    if !may_everything(&extensions) {
        return forbidden();
    }
    match Box::pin(source.archive(params.volumes)).await {
        Ok(chunks) => Body::from_stream(chunks).into_response(),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, describe::sentence(&error)).into_response(),
    }
}

async fn serve(State(store): State<Store>, extensions: Extensions) -> Response {
    if !may_everything(&extensions) {
        return forbidden();
    }
    // The snapshot must include every write acknowledged before the request.
    if let Err(error) = store.read_index().await {
        let why = format!("the store cannot be read: {error}\n");
        return (StatusCode::SERVICE_UNAVAILABLE, why).into_response();
    }
    let backup = store.backup();
    let mut headers = HeaderMap::new();
    headers.insert(BYTES_ABOUT, HeaderValue::from(backup.bytes_about()));
    let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
    tokio::task::spawn_blocking(move || send(backup, &sender));
    let frames = ReceiverStream::new(chunks).map(|chunk| chunk.map(http_body::Frame::data));
    (headers, Body::new(StreamBody::new(frames).boxed_unsync())).into_response()
}

fn send(backup: Backup, sender: &mpsc::Sender<std::io::Result<bytes::Bytes>>) {
    for chunk in backup {
        if sender.blocking_send(chunk).is_err() {
            // The client has gone.
            return;
        }
    }
}
