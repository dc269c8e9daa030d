//! Reads manifests and blobs of one repository, in any registry.

use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::ACCEPT;
use http::{Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Limited};

use super::chunk_reader::{self, ChunkReader};
use super::error::ErrorContext;
use super::{ImageError, remote_registries::Session};
use crate::layout::{DOCKER_LIST, DOCKER_MANIFEST, Descriptor, INDEX, MANIFEST, Manifest};
use crate::rootfs::UnpackError;
use crate::{Digest, Version};

/// The largest manifest, list or error that is read: the minimum that registries must accept.
pub(super) const SMALL_BYTES_MAX: usize = 4 << 20;
/// Largest config or Spin description. The latter lists every file of the application.
const DOCUMENT_BYTES_MAX: u64 = 16 << 20;
const MANIFEST_TYPES: [&str; 4] = [MANIFEST, INDEX, DOCKER_MANIFEST, DOCKER_LIST];
/// The timeout for the start of a response, and between its chunks. The caller limits the total
/// time.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// The response body of either kind of registry. With a boxed error type, futures that await it
/// could not be spawned.
pub(super) type ReplyBody = UnsyncBoxBody<Bytes, std::io::Error>;

/// The connection to a registry.
#[derive(Clone)]
pub(super) enum Via {
    /// The cluster's own, on the API's port.
    Cluster(kube::Client),
    /// Any other.
    Other(Arc<Session>),
}

/// Reads one repository.
#[derive(Clone)]
pub(super) struct Reader {
    pub(super) via: Via,
    pub(super) about: ErrorContext,
    /// The repository.
    pub(super) name: String,
}

impl Reader {
    #[inline(never)]
    fn request<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        accept: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Response<ReplyBody>, ImageError>> {
        Box::pin(async move {
            let answer = async {
                match &self.via {
                    Via::Cluster(client) => {
                        let mut request = Request::builder().method(&method).uri(path);
                        if let Some(accept) = accept {
                            request = request.header(ACCEPT, accept);
                        }
                        let request = request
                            .body(kube::client::Body::empty())
                            .map_err(|e| self.about.damaged(e))?;
                        let sent = client.send(request).await;
                        let response = sent.map_err(|e| self.about.transport(Box::new(e)))?;
                        Ok(response.map(|body| body.map_err(std::io::Error::other).boxed_unsync()))
                    }
                    Via::Other(session) => {
                        session.request(&method, path, accept, &self.about).await
                    }
                }
            };
            let response = tokio::time::timeout(ANSWER_TIMEOUT, answer)
                .await
                .map_err(|_| {
                    let why = format!("the registry did not respond within {ANSWER_TIMEOUT:?}");
                    self.about.damaged(why)
                })??;
            let status = response.status();
            if status == StatusCode::OK {
                return Ok(response);
            }
            // If the body cannot be read, report the status alone.
            let body = self.small(response).await.unwrap_or_default();
            Err(self.about.refused(status, &body))
        })
    }

    /// The whole body, if it is small.
    async fn small(&self, response: Response<ReplyBody>) -> Result<Bytes, ImageError> {
        let body = Limited::new(response.into_body(), SMALL_BYTES_MAX).collect();
        let body = tokio::time::timeout(ANSWER_TIMEOUT, body)
            .await
            .map_err(|_| {
                let why = format!("the registry's response took over {ANSWER_TIMEOUT:?}");
                self.about.damaged(why)
            })?
            .map_err(|e| {
                let why = super::error::chain(e.as_ref());
                self.about
                    .damaged(format!("the registry's response was interrupted: {why}"))
            })?;
        Ok(body.to_bytes())
    }

    /// Fetches a manifest and its digest. An index is returned unresolved.
    #[inline(never)]
    pub(super) fn manifest<'a>(
        &'a self,
        version: &'a Version,
    ) -> BoxFuture<'a, Result<(Digest, Manifest), ImageError>> {
        Box::pin(async move {
            let accept = MANIFEST_TYPES.join(", ");
            let path = format!("/v2/{}/manifests/{version}", self.name);
            let response = self.request(Method::GET, &path, Some(&accept)).await?;
            let bytes = self.small(response).await?;
            let digest = version.digest_of(&bytes);
            if let Version::Digest(wanted) = version
                && *wanted != digest
            {
                let why = format!("the manifest arrived with the digest {digest}");
                return Err(self.about.damaged(why));
            }
            let manifest = serde_json::from_slice(&bytes).map_err(|e| {
                self.about
                    .damaged(format!("its manifest cannot be read: {e}"))
            })?;
            Ok((digest, manifest))
        })
    }

    /// The digest that a name points to, from a HEAD request. `None` if the response has none.
    pub(super) async fn digest(&self, version: &Version) -> Result<Option<Digest>, ImageError> {
        let path = format!("/v2/{}/manifests/{version}", self.name);
        let accept = MANIFEST_TYPES.join(", ");
        let response = self.request(Method::HEAD, &path, Some(&accept)).await?;
        let header = response.headers().get("docker-content-digest");
        Ok(header.and_then(|value| value.to_str().ok()?.parse().ok()))
    }

    /// A small blob, verified against its descriptor.
    pub(super) async fn document(&self, blob: &Descriptor) -> Result<Vec<u8>, ImageError> {
        if blob.size > DOCUMENT_BYTES_MAX {
            return Err(self.about.damaged(format!(
                "its config has {} bytes and at most {DOCUMENT_BYTES_MAX} are accepted",
                blob.size
            )));
        }
        let read = self.open(blob, |content| {
            let mut bytes = Vec::new();
            content.read_to_end(&mut bytes).map_err(UnpackError::Read)?;
            Ok(bytes)
        });
        let timeout = |_| {
            self.about.damaged(format!(
                "the blob {} took over {ANSWER_TIMEOUT:?}",
                blob.digest
            ))
        };
        tokio::time::timeout(ANSWER_TIMEOUT, read)
            .await
            .map_err(timeout)?
    }

    fn differs(&self, wanted: &Descriptor, found: &Digest) -> ImageError {
        self.about.damaged(format!(
            "the blob {} arrived with the digest {found}",
            wanted.digest
        ))
    }

    /// Passes a blob to `take` on a blocking thread, and verifies its size and digest afterwards.
    pub(super) async fn open<T: Send + 'static>(
        &self,
        layer: &Descriptor,
        take: impl FnOnce(&mut dyn Read) -> Result<T, UnpackError> + Send + 'static,
    ) -> Result<T, ImageError> {
        let path = format!("/v2/{}/blobs/{}", self.name, layer.digest);
        let body = self.request(Method::GET, &path, None).await?.into_body();
        let (pieces, mut arriving) = ChunkReader::new(layer.size, layer.digest.algorithm());
        let work = tokio::task::spawn_blocking(move || {
            match take(&mut arriving) {
                // The rest of the blob cannot change this error.
                Err(error) if !matches!(error, UnpackError::Read(_)) => Err(error),
                taken => Ok((taken, arriving.finish())),
            }
        });
        let (sent, worked) = tokio::join!(chunk_reader::feed(body, pieces, ANSWER_TIMEOUT), work);
        let (taken, arrived) = worked
            .map_err(|e| self.about.damaged(e))?
            .map_err(|e| self.unpack_error(e))?;
        // Report the root cause first: a broken connection also fails the reader.
        sent.map_err(|e| self.about.damaged(e))?;
        let found = arrived.map_err(|e| self.about.damaged(e))?;
        if found != layer.digest {
            return Err(self.differs(layer, &found));
        }
        taken.map_err(|e| self.unpack_error(e))
    }

    /// Runs disk work for this image on a blocking thread.
    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, UnpackError> + Send + 'static,
    ) -> Result<T, ImageError> {
        let done = tokio::task::spawn_blocking(work).await;
        done.map_err(|e| self.about.damaged(e))?
            .map_err(|e| self.unpack_error(e))
    }

    fn unpack_error(&self, error: UnpackError) -> ImageError {
        match error {
            UnpackError::Layout(source) => self.about.layout(source),
            other => self.about.damaged(other),
        }
    }
}
