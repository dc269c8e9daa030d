//! The routes through which other servers fetch and send blobs, and continue uploads that began
//! here.
//!
//! ```text
//! GET, HEAD, PUT                 /euston/v1/blobs/ALGORITHM/HEX
//! HEAD, GET, PATCH, PUT, DELETE  /euston/v1/uploads/v2/NAME/blobs/uploads/ID
//! ```
//! They use only this server's disk, so that requests between servers cannot loop.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use http::header::CONTENT_LENGTH;
use http::{Extensions, Method, StatusCode};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::io::ReaderStream;

use super::blobs::READ_BYTES;
use super::copies::Copies;
use super::error::OciError;
use super::protocol::parse_digest;
use super::route::{self, Route};
use super::upload_api::{self, FORWARDED};
use crate::Digest;

/// Blobs received concurrently. A further one waits up to the peer timeout and is then rejected;
/// the sender retries or uses other servers.
const RECEIVING_MAX: usize = 16;

/// The path of a blob in the peer API.
pub(super) fn path(digest: &Digest) -> String {
    let (algorithm, hex) = (digest.algorithm().name(), digest.hex());
    format!("/euston/v1/blobs/{algorithm}/{hex}")
}

#[derive(Clone)]
struct PeerApi {
    copies: Arc<Copies>,
    may: Arc<dyn Fn(&Extensions) -> bool + Send + Sync>,
    receiving: Arc<Semaphore>,
}

/// The routes, for requests that `may` allows.
pub(super) fn router(
    copies: Arc<Copies>,
    may: impl Fn(&Extensions) -> bool + Send + Sync + 'static,
) -> Router {
    let door = PeerApi {
        copies,
        may: Arc::new(may),
        receiving: Arc::new(Semaphore::new(RECEIVING_MAX)),
    };
    Router::new()
        .route(
            "/euston/v1/blobs/{algorithm}/{hex}",
            get(give).head(tell).put(take),
        )
        .route(&format!("{FORWARDED}/{{*path}}"), any(continue_upload))
        .with_state(door)
}

impl PeerApi {
    fn authorize(&self, extensions: &Extensions) -> Result<(), OciError> {
        if (self.may)(extensions) {
            return Ok(());
        }
        let why = "only servers of the cluster may exchange blobs here; clients use /v2/";
        Err(OciError::denied(why.to_owned()))
    }

    /// Opens a blob. If verifying it takes so long that the other server would give up, that continues in the background.
    /// The other server verifies what it receives.
    async fn open(&self, digest: &Digest) -> Result<(tokio::fs::File, u64), OciError> {
        let (blobs, limit) = (&self.copies.blobs, self.copies.limits.verification_wait());
        let found = match timeout(limit, blobs.open_blob(digest)).await {
            Ok(found) => found?,
            Err(_) => blobs.open_unverified(digest).await?,
        };
        found.ok_or_else(|| {
            self.copies.note_missing(digest);
            OciError::blob_unknown(digest)
        })
    }

    fn enter(
        &self,
        extensions: &Extensions,
        (algorithm, hex): &(String, String),
    ) -> Result<Digest, OciError> {
        self.authorize(extensions)?;
        parse_digest(&format!("{algorithm}:{hex}"))
    }
}

async fn tell(
    State(door): State<PeerApi>,
    Path(blob): Path<(String, String)>,
    request: Request,
) -> Result<Response, OciError> {
    let digest = door.enter(request.extensions(), &blob)?;
    door.copies.blobs.touch(&digest).await?;
    let (_, size) = door.open(&digest).await?;
    Ok([(CONTENT_LENGTH, size)].into_response())
}

async fn give(
    State(door): State<PeerApi>,
    Path(blob): Path<(String, String)>,
    request: Request,
) -> Result<Response, OciError> {
    let digest = door.enter(request.extensions(), &blob)?;
    let (file, size) = door.open(&digest).await?;
    let body = Body::from_stream(ReaderStream::with_capacity(file, READ_BYTES));
    Ok(([(CONTENT_LENGTH, size)], body).into_response())
}

async fn take(
    State(door): State<PeerApi>,
    Path(blob): Path<(String, String)>,
    request: Request,
) -> Result<Response, OciError> {
    let digest = door.enter(request.extensions(), &blob)?;
    let limits = &door.copies.limits;
    let Ok(Ok(_place)) = timeout(limits.sibling_idle, door.receiving.acquire()).await else {
        let why = format!("this server is receiving {RECEIVING_MAX} blobs already");
        return Err(OciError::unavailable(why));
    };
    let mut upload = door.copies.uploads.scratch().await?;
    let (body, bytes_max) = (request.into_body(), limits.content_bytes_max());
    upload.append(body, bytes_max, limits.body_idle).await?;
    let (file, found) = upload.finish(digest.algorithm()).await?;
    if found != digest {
        let why = format!("the bytes that were sent have the digest {found} and not {digest}");
        return Err(OciError::digest_invalid(why));
    }
    door.copies.blobs.adopt(file, digest).await?;
    Ok(StatusCode::CREATED.into_response())
}

/// The other server has authorized the client. HEAD asks whether the upload is here.
async fn continue_upload(
    State(door): State<PeerApi>,
    request: Request,
) -> Result<Response, OciError> {
    door.authorize(request.extensions())?;
    let (parts, body) = request.into_parts();
    let path = parts.uri.path();
    let Route::Upload { name, id } = route::parse(path.strip_prefix(FORWARDED).unwrap_or(path))?
    else {
        return Err(OciError::method(&parts.method, path));
    };
    let slot = door.copies.uploads.get(&name, &id);
    let slot = slot.ok_or_else(|| OciError::upload_unknown(&id))?;
    if parts.method == Method::HEAD {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    upload_api::continue_here(&door.copies, (&name, &id), &slot, &parts, body).await
}
