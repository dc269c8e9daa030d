//! The routes by which servers read and write the files of this node's volumes.
//!
//! Each path has the node's name, because a restored server may know an address that now belongs to another node.

use super::{Api, MASTERS, refusal};
use crate::volumes::local_path::{Directories, is_mounted_by};
use crate::worker::WorkerStatus;
use axum::body::Body;
use axum::extract::{Extension, FromRequestParts, Path, Query};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, put};
use axum::{Json, Router};
use bytes::Bytes;
use euston_sandbox::space::{Growth, Metered};
use euston_shares::{Permit, Pool, Tenant};
use euston_tls::PeerIdentity;
use euston_volumes::{RESULT_OK, RESULT_TRAILER, Status, Summary, Writers};
use futures::StreamExt;
use http_body::Frame;
use http_body_util::StreamBody;
use serde::Deserialize;
use std::any::Any;
use std::convert::Infallible;
use std::io::{self, BufWriter, ErrorKind, Write};
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::io::{StreamReader, SyncIoBridge};

/// Exports and uploads at a time. Each has a thread and up to about 50 MiB. Those beyond a namespace's share are refused.
const TRANSFERS_MAX: usize = 16;
const CHUNK_BYTES: usize = 256 << 10;
/// Chunks that wait for a slow reader; then the export waits.
const CHUNKS_AHEAD: usize = 4;
/// For the other side to send or accept the next chunk. It may be uploading to S3.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);

static TRANSFERS: LazyLock<Pool> = LazyLock::new(|| Pool::new(TRANSFERS_MAX));

type Failure = (StatusCode, String);

pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/volumes/{node}/{handle}", get(status).delete(remove))
        .route("/volumes/{node}/{handle}/files", get(export))
        .route(
            "/volumes/{node}/{handle}/uploads/{upload}",
            put(upload).post(commit).delete(abort),
        )
}

#[derive(Deserialize)]
struct PathParams {
    node: String,
    handle: String,
    #[serde(default)]
    upload: String,
}

#[derive(Deserialize)]
struct Options {
    /// For an export: fail if a pod uses the volume.
    #[serde(default)]
    exclusive: bool,
    /// For a commit: discard the volume's files.
    #[serde(default)]
    replace: bool,
    /// For an upload: the namespace of the claim.
    #[serde(default)]
    namespace: String,
    /// For an upload: the size of the claim, if that is enforced.
    bytes_max: Option<u64>,
}

/// The volume that an authorized request addresses.
struct Volume {
    api: Api,
    directories: Directories,
    path: PathBuf,
    handle: String,
    upload: String,
}

impl FromRequestParts<Api> for Volume {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Response> {
        let peer = parts.extensions.get::<PeerIdentity>().cloned();
        if let Some(refusal) = refusal(peer.map(Extension).as_ref(), MASTERS) {
            return Err(refusal);
        }
        let params = Path::<PathParams>::from_request_parts(parts, api).await;
        let Path(params) = params.map_err(IntoResponse::into_response)?;
        let me = &api.config.node_name;
        if params.node != *me {
            let why = format!("its address belongs to the node {me}");
            return Err((StatusCode::MISDIRECTED_REQUEST, why).into_response());
        }
        let directories = Directories::new(&api.config.data_dir);
        let path = directories.path(&params.handle);
        Ok(Self {
            api: api.clone(),
            path: path.map_err(|error| failure(&error).into_response())?,
            directories,
            handle: params.handle,
            upload: params.upload,
        })
    }
}

fn failure(error: &io::Error) -> Failure {
    match error.kind() {
        ErrorKind::DirectoryNotEmpty => (StatusCode::CONFLICT, "the volume is not empty".into()),
        ErrorKind::InvalidInput => (StatusCode::BAD_REQUEST, error.to_string()),
        ErrorKind::ResourceBusy => (StatusCode::LOCKED, error.to_string()),
        _ => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

fn permit(tenant: &Tenant) -> Result<Permit, Failure> {
    let why = "it has too many volume transfers in progress";
    let refused = || (StatusCode::TOO_MANY_REQUESTS, why.to_owned());
    TRANSFERS.try_acquire(tenant, 1).ok_or_else(refused)
}

impl Volume {
    /// The pods that have the volume and have not ended, by name.
    fn users(&self) -> impl Iterator<Item = (String, WorkerStatus)> {
        let data_dir = &self.api.config.data_dir;
        let pods = self.api.manager.running().into_iter();
        pods.filter(|(pod, _)| is_mounted_by(pod, data_dir, &self.path))
            .map(|(pod, published)| (pod.metadata.name.clone().unwrap_or_default(), published))
    }

    fn check_unused(&self) -> io::Result<()> {
        match self.users().next() {
            Some((pod, _)) => Err(io::Error::new(
                ErrorKind::ResourceBusy,
                format!("the pod {pod} uses the volume"),
            )),
            None => Ok(()),
        }
    }

    fn pause_users(&self) -> Box<dyn Any> {
        let containers = self.users().flat_map(|(_, published)| published.live);
        let paused = containers.map(|(_, live)| live.application.pause());
        Box::new(paused.collect::<Vec<_>>())
    }

    async fn blocking<T: Send + 'static>(
        self,
        work: impl FnOnce(Self) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Failure> {
        let done = tokio::task::spawn_blocking(move || work(self)).await;
        done.unwrap_or_else(|panic| Err(io::Error::other(panic)))
            .map_err(|error| failure(&error))
    }

    fn write_archive(&self, exclusive: bool, out: ChunkWriter<'_>) -> io::Result<Summary> {
        let scratch = self.directories.scratch()?;
        let writers = Writers {
            scratch: &scratch,
            pause: &|| self.pause_users(),
        };
        let mut out = BufWriter::with_capacity(CHUNK_BYTES, out);
        let writers = (!exclusive).then_some(writers);
        let space = self.api.manager.disks().of_node(&scratch);
        let reserve = |bytes| space.blocking_reserve(Growth::new(bytes, 1).overhead());
        euston_volumes::export_within(&self.path, writers, &reserve, &mut out)
            .map_err(io::Error::other)
    }
}

async fn status(volume: Volume) -> Result<Json<Status>, Failure> {
    let is_empty = volume.blocking(|volume| volume.directories.is_empty(&volume.handle));
    Ok(Json(match is_empty.await? {
        None => Status::Missing,
        Some(true) => Status::Empty,
        Some(false) => Status::HasFiles,
    }))
}

async fn remove(volume: Volume) -> Result<(), Failure> {
    let remove = |volume: Volume| {
        volume.check_unused()?;
        volume.directories.remove(&volume.handle)
    };
    volume.blocking(remove).await
}

/// The response ends with a trailer that has the result.
async fn export(volume: Volume, Query(options): Query<Options>) -> Result<Body, Failure> {
    let tenant = volume.api.manager.disks().tenant_of(&volume.path);
    let permit = permit(&tenant.unwrap_or(Tenant::CLUSTER))?;
    let checked = volume.blocking(move |volume| match options.exclusive {
        true => volume.check_unused().map(|()| volume),
        false => Ok(volume),
    });
    let volume = checked.await?;
    let (sender, mut frames) = mpsc::channel(CHUNKS_AHEAD);
    tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let result = match volume.write_archive(options.exclusive, ChunkWriter(&sender)) {
            Ok(_) => HeaderValue::from_static(RESULT_OK),
            Err(error) => {
                let printable = |c: char| if c.is_ascii_graphic() { c } else { ' ' };
                let text: String = error
                    .to_string()
                    .chars()
                    .map(printable)
                    .take(1000)
                    .collect();
                HeaderValue::try_from(text.trim()).unwrap_or(HeaderValue::from_static("failed"))
            }
        };
        let mut trailers = HeaderMap::new();
        trailers.insert(RESULT_TRAILER, result);
        // Fails only if the reader is gone.
        let _ = ChunkWriter(&sender).send(Frame::trailers(trailers));
    });
    let frames = futures::stream::poll_fn(move |context| frames.poll_recv(context));
    Ok(Body::new(StreamBody::new(frames.map(Ok::<_, Infallible>))))
}

struct ChunkWriter<'a>(&'a mpsc::Sender<Frame<Bytes>>);

impl ChunkWriter<'_> {
    fn send(&self, frame: Frame<Bytes>) -> io::Result<()> {
        let sent = Handle::current().block_on(self.0.send_timeout(frame, STALL_TIMEOUT));
        sent.map_err(|_| io::Error::other("the server has stopped reading"))
    }
}

impl Write for ChunkWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES)];
        self.send(Frame::data(Bytes::copy_from_slice(chunk)))?;
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Extracts an archive beside the volume, which does not change before [`commit`].
async fn upload(
    volume: Volume,
    Query(options): Query<Options>,
    body: Body,
) -> Result<Json<Summary>, Failure> {
    let permit = permit(&Tenant::namespace(&*options.namespace))?;
    let chunks = futures::stream::unfold(body.into_data_stream(), |mut body| async move {
        let chunk = match timeout(STALL_TIMEOUT, body.next()).await {
            Ok(chunk) => chunk?.map_err(io::Error::other),
            Err(elapsed) => Err(elapsed.into()),
        };
        Some((chunk, body))
    });
    let input = SyncIoBridge::new(StreamReader::new(Box::pin(chunks.fuse())));
    let extract = move |volume: Volume| {
        let _permit = permit;
        let dir = volume.directories.begin_upload(&volume.upload)?;
        let space =
            volume
                .api
                .manager
                .disks()
                .of_upload(&options.namespace, &dir, options.bytes_max);
        euston_volumes::extract(&mut Metered::archive(input, space), &dir).or_else(|error| {
            volume.directories.abort_upload(&volume.upload)?;
            Err(io::Error::other(error))
        })
    };
    volume.blocking(extract).await.map(Json)
}

async fn commit(volume: Volume, Query(options): Query<Options>) -> Result<(), Failure> {
    let commit = move |volume: Volume| {
        // A pod that waits for its missing directory may have a link to it.
        if volume.path.exists() {
            volume.check_unused()?;
        }
        (volume.directories).commit(&volume.upload, &volume.handle, options.replace)
    };
    let (disks, path) = (volume.api.manager.disks().clone(), volume.path.clone());
    volume.blocking(commit).await?;
    disks.measure_claim(&path).await;
    Ok(())
}

async fn abort(volume: Volume) -> Result<(), Failure> {
    let abort = |volume: Volume| volume.directories.abort_upload(&volume.upload);
    volume.blocking(abort).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_transfers_of_a_namespace_leave_some_to_others() {
        let held: Vec<_> =
            std::iter::from_fn(|| permit(&Tenant::namespace("greedy")).ok()).collect();
        assert!(held.len() > TRANSFERS_MAX / 2 && permit(&Tenant::namespace("quiet")).is_ok());
    }
}
