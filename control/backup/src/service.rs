//! The routes behind `euston snapshot save` and `euston backup save`.

use axum::body::Body;
use axum::extract::{Query, State};
use axum::handler::Handler;
use axum::response::{IntoResponse, Response};
use euston_apiserver::routes::{Access, Flow, Route, Routes};
use euston_machine::describe;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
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
pub fn routes(store: Store, source: Source) -> Routes {
    let route = |path, action| {
        Route::new(Method::GET, path, action, Access::MasterCertificate)
            .flow(Flow::Long)
            .text_errors()
    };
    let archive = route(ARCHIVE_PATH, "backup.save").audit_query(&["volumes"]);
    Routes::default()
        .mount(route(PATH, "snapshot.save"), serve.with_state(store))
        .mount(archive, serve_archive.with_state(source))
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
) -> Response {
    match Box::pin(source.archive(params.volumes)).await {
        Ok(chunks) => Body::from_stream(chunks).into_response(),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, describe::sentence(&error)).into_response(),
    }
}

async fn serve(State(store): State<Store>) -> Response {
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
