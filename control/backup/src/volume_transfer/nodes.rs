//! The client of the nodes' volume routes.

use std::io;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use euston_api::local_path::{Directory, is_size_enforced};
use euston_client::Api;
use euston_tls::{ClientBody, HttpsClient};
use euston_volumes::{RESULT_OK, RESULT_TRAILER, Status, Summary};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use http::{Method, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kube::Client;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};

/// For a request that only reads a directory's state or begins an export.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// For a request that removes files.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(600);
/// An upload that stalls fails earlier, on the node.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);
/// For the next chunk of an export. It exceeds the longest pause for a database's copy, and is below a backup's own limit.
const STALL_TIMEOUT: Duration = Duration::from_secs(50);
/// For a node to finish with a pod that the API no longer has.
const IN_USE_TIMEOUT: Duration = Duration::from_secs(15);
const IN_USE_POLL: Duration = Duration::from_millis(200);
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// A stream of bytes, which ends with an error if it is incomplete.
pub type Chunks = BoxStream<'static, io::Result<Bytes>>;

#[derive(Clone)]
pub(crate) struct Nodes {
    /// The API, with all rights.
    pub(crate) client: Client,
    pub(crate) peers: HttpsClient,
}

/// An archive that a node has extracted beside a volume.
pub(crate) struct Upload {
    pub(crate) directory: Directory,
    pub(crate) summary: Summary,
    path: String,
}

impl Nodes {
    pub(crate) async fn status(&self, directory: &Directory) -> anyhow::Result<Status> {
        let call = self.call(Method::GET, directory, "", RESPONSE_TIMEOUT);
        decode(call.await?).await
    }

    /// The volume's files as a tar archive. If `exclusive`, no pod may use the volume.
    pub(crate) async fn export(
        &self,
        directory: &Directory,
        exclusive: bool,
    ) -> anyhow::Result<Chunks> {
        let path = format!("/files?exclusive={exclusive}");
        let call = self.call(Method::GET, directory, &path, RESPONSE_TIMEOUT);
        let chunks = futures::stream::try_unfold(call.await?, |mut body| async move {
            let frame = timeout(STALL_TIMEOUT, body.frame()).await;
            let frame = frame.map_err(|_| format!("no data arrived for {STALL_TIMEOUT:?}"))?;
            let frame = frame.ok_or("the export ended early")?;
            let trailers = match frame.map_err(|error| error.to_string())?.into_data() {
                Ok(chunk) => return Ok(Some((chunk, body))),
                Err(frame) => frame.into_trailers().unwrap_or_default(),
            };
            match trailers.get(RESULT_TRAILER).and_then(|v| v.to_str().ok()) {
                Some(RESULT_OK) => Ok(None),
                cause => Err(cause.unwrap_or("the export ended early").to_owned()),
            }
        });
        let node = directory.node.clone();
        let failed = move |why: String| io::Error::other(format!("node {node}: {why}"));
        Ok(chunks.map_err(failed).boxed())
    }

    /// Extracts a tar archive on the node. The volume does not change before [`Self::commit`]. Only `is_import` is held
    /// to an enforced size, so that a volume can always be moved and restored.
    pub(crate) async fn upload(
        &self,
        (volume, is_import): (&PersistentVolume, bool),
        directory: Directory,
        archive: Chunks,
    ) -> anyhow::Result<Upload> {
        let path = format!("/uploads/{}", uuid::Uuid::new_v4().simple());
        // The HTTP client does not report why its request's body failed.
        let (report, mut cause) = tokio::sync::mpsc::channel(1);
        let archive = archive.inspect_err(move |error| drop(report.try_send(error.to_string())));
        let body = boxed(StreamBody::new(archive.map_ok(Frame::data).boxed()));
        let target = path.clone() + &upload_query(volume, is_import).unwrap_or_default();
        let sent = self.send(Method::PUT, &directory, &target, body, UPLOAD_TIMEOUT);
        let response = sent.await.and_then(|sent| accepted(&directory, sent));
        let response = response.map_err(|error| cause.try_recv().map_or(error, |why| anyhow!(why)));
        Ok(Upload {
            summary: decode(response?).await?,
            directory,
            path,
        })
    }

    /// Makes an upload the volume's content. Without `replace`, the volume must have no files.
    pub(crate) async fn commit(&self, upload: &Upload, replace: bool) -> anyhow::Result<()> {
        let path = format!("{}?replace={replace}", upload.path);
        let call = self.call(Method::POST, &upload.directory, &path, REMOVAL_TIMEOUT);
        call.await.map(drop)
    }

    /// Removes an upload, unless it was committed. If this fails, the node removes it later.
    pub(crate) async fn discard(&self, upload: &Upload) {
        let (directory, path) = (&upload.directory, &upload.path);
        let call = self.call(Method::DELETE, directory, path, REMOVAL_TIMEOUT);
        if let Err(error) = call.await {
            tracing::debug!(%error, "cannot remove an upload");
        }
    }

    /// Removes a directory that no pod uses.
    pub(crate) async fn remove(&self, directory: &Directory) -> anyhow::Result<()> {
        let call = self.call(Method::DELETE, directory, "", REMOVAL_TIMEOUT);
        call.await.map(drop)
    }

    /// A request without a body. It is repeated for a while if a pod still uses the volume.
    async fn call(
        &self,
        method: Method,
        directory: &Directory,
        path: &str,
        limit: Duration,
    ) -> anyhow::Result<ClientBody> {
        let deadline = Instant::now() + IN_USE_TIMEOUT;
        loop {
            let body = ClientBody::default();
            let sent = self.send(method.clone(), directory, path, body, limit);
            match sent.await? {
                Err((StatusCode::LOCKED, _)) if Instant::now() < deadline => {}
                response => return accepted(directory, response),
            }
            tokio::time::sleep(IN_USE_POLL).await;
        }
    }

    async fn send(
        &self,
        method: Method,
        directory: &Directory,
        path: &str,
        body: ClientBody,
        limit: Duration,
    ) -> anyhow::Result<Response> {
        let name = &directory.node;
        let exchange = async {
            let node = Api::<Node>::all(self.client.clone()).get_opt(name).await?;
            let node = node.context("it is not in the cluster")?;
            let address = euston_heartbeat::agent_address(&node).context("it has no address")?;
            let handle = directory.handle.as_bytes();
            let handle: String = handle.iter().map(|byte| format!("%{byte:02X}")).collect();
            let url = format!("https://{address}/volumes/{name}/{handle}{path}");
            let request = http::Request::builder().method(method).uri(url);
            let sent = self.peers.send(request.body(body)?).await;
            // The error's own text has the whole URL.
            let (head, body) = sent
                .map_err(|error| anyhow!("{address}: {}", anyhow!(error).root_cause()))?
                .into_parts();
            let body = boxed(body);
            if head.status.is_success() {
                return Ok(Ok(body));
            }
            let text = String::from_utf8_lossy(&read(body).await?).into_owned();
            anyhow::Ok(Err((head.status, text)))
        };
        let outcome = timeout(limit, Box::pin(exchange)).await;
        outcome
            .unwrap_or_else(|_| Err(anyhow!("no response within {limit:?}")))
            .with_context(|| format!("cannot reach the node {name}"))
    }
}

/// Tells the node whose disk space an upload uses.
fn upload_query(volume: &PersistentVolume, is_import: bool) -> Option<String> {
    let spec = volume.spec.as_ref()?;
    let namespace = spec.claim_ref.as_ref()?.namespace.as_deref();
    let namespace = namespace.filter(|name| euston_api::names::dns1123_label(name).is_empty())?;
    let size = spec
        .capacity
        .as_ref()
        .and_then(|all| euston_api::quantity::parse_value(all.get("storage")?));
    Some(
        match size.filter(|_| is_import && is_size_enforced(volume)) {
            Some(bytes) => format!("?namespace={namespace}&bytes_max={bytes}"),
            None => format!("?namespace={namespace}"),
        },
    )
}

/// The body of a successful response, or the status and text of another.
type Response = Result<ClientBody, (StatusCode, String)>;

fn accepted(directory: &Directory, response: Response) -> anyhow::Result<ClientBody> {
    let node = &directory.node;
    match response {
        Ok(body) => Ok(body),
        Err((StatusCode::NOT_FOUND, _)) => bail!("the node {node} runs an older version of Euston"),
        Err((_, why)) => bail!("node {node}: {}", why.trim()),
    }
}

fn boxed<B>(body: B) -> ClientBody
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: std::error::Error + Send + Sync,
{
    body.map_err(Into::into).boxed_unsync()
}

async fn read(body: ClientBody) -> anyhow::Result<Bytes> {
    let whole = axum::body::to_bytes(axum::body::Body::new(body), RESPONSE_BYTES_MAX);
    Ok(timeout(RESPONSE_TIMEOUT, whole).await??)
}

async fn decode<T: DeserializeOwned>(body: ClientBody) -> anyhow::Result<T> {
    Ok(serde_json::from_slice(&read(body).await?)?)
}
