//! The S3 requests that backups need. `rusty-s3` signs them; signed URLs are kept out of error messages.

use std::io;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use http::{Method, StatusCode, header};
use reqwest::{Response, Url};
use rusty_s3::actions::{CreateMultipartUpload, ListObjectsV2};
use rusty_s3::{Credentials, S3Action};

use crate::volume_transfer::Chunks;

/// Covers all attempts of a request.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(60 * 60);
/// Until the head of a response, and then for a small body. An upload gets a further second per [`SLOWEST_UPLOAD`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Bytes per second.
const SLOWEST_UPLOAD: u64 = 32 << 10;
const ATTEMPTS: u32 = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// A page of 1,000 keys of 1,024 encoded bytes fits.
const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// Pages of a listing, of up to 1,000 keys each.
const PAGES_MAX: usize = 1_000;
/// S3 requires 5 MiB of all parts but the last, and allows 10,000 parts. The size grows by this much every
/// [`PARTS_PER_SIZE`] parts, which allows 820 GiB.
const PART_BYTES: usize = 8 << 20;
const PARTS_PER_SIZE: usize = 500;

pub(super) struct Bucket {
    bucket: rusty_s3::Bucket,
    credentials: Credentials,
    http: reqwest::Client,
}

impl Bucket {
    pub(super) fn new(
        bucket: rusty_s3::Bucket,
        credentials: Credentials,
        http: reqwest::Client,
    ) -> Self {
        Self {
            bucket,
            credentials,
            http,
        }
    }

    pub(super) fn name(&self) -> &str {
        self.bucket.name()
    }

    /// Names and sizes of the objects directly below `prefix`.
    pub(super) async fn list(&self, prefix: &str) -> anyhow::Result<Vec<(String, u64)>> {
        let (mut all, mut token) = (Vec::new(), None::<String>);
        for _ in 0..PAGES_MAX {
            let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
            action.with_prefix(prefix);
            action.with_delimiter("/");
            if let Some(token) = token {
                action.with_continuation_token(token);
            }
            let response = self.send(Method::GET, action.sign(SIGNATURE_LIFETIME), Bytes::new());
            let page = ListObjectsV2::parse_response(&text(response.await?).await?)
                .context("S3 sent an invalid listing")?;
            for object in page.contents {
                let name = object.key.strip_prefix(prefix).map(str::to_owned);
                all.extend(name.map(|name| (name, object.size.unwrap_or_default())));
            }
            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(all);
            }
        }
        bail!("the listing has more than {PAGES_MAX} pages; use a prefix for backups alone")
    }

    /// The size of an object, if it exists. Unlike `HEAD`, a listing explains its failures.
    pub(super) async fn size(&self, key: &str) -> anyhow::Result<Option<u64>> {
        let found = self
            .list(key)
            .await?
            .into_iter()
            .find(|(rest, _)| rest.is_empty());
        Ok(found.map(|(_, size)| size))
    }

    pub(super) async fn get(&self, key: &str) -> anyhow::Result<Chunks> {
        let url = self
            .bucket
            .get_object(Some(&self.credentials), key)
            .sign(SIGNATURE_LIFETIME);
        let response = self.send(Method::GET, url, Bytes::new()).await?;
        let next = |mut response: Response| async move {
            let chunk = response
                .chunk()
                .await
                .map_err(|e| io::Error::other(e.without_url()))?;
            Ok(chunk.map(|chunk| (chunk, response)))
        };
        Ok(Box::pin(futures::stream::try_unfold(response, next)))
    }

    pub(super) async fn delete(&self, key: &str) -> anyhow::Result<()> {
        let url = self
            .bucket
            .delete_object(Some(&self.credentials), key)
            .sign(SIGNATURE_LIFETIME);
        self.send(Method::DELETE, url, Bytes::new()).await.map(drop)
    }

    pub(super) fn upload(&self, key: String) -> Upload<'_> {
        Upload {
            bucket: self,
            key,
            buffer: Vec::new(),
            bytes: 0,
            id: None,
            etags: Vec::new(),
        }
    }

    /// Returns a successful response. Retries transport errors, throttling and server errors.
    async fn send(&self, method: Method, url: Url, body: Bytes) -> anyhow::Result<Response> {
        let limit = REQUEST_TIMEOUT + Duration::from_secs(body.len() as u64 / SLOWEST_UPLOAD);
        let origin = url.origin().ascii_serialization();
        let mut attempt = 1;
        loop {
            let mut request = self.http.request(method.clone(), url.clone());
            if method == Method::PUT || method == Method::POST {
                // S3 answers 411 without it, and hyper omits it for an empty body.
                request = request
                    .header(header::CONTENT_LENGTH, body.len())
                    .body(body.clone());
            }
            let error = match tokio::time::timeout(limit, request.send()).await {
                Ok(Ok(response)) if response.status().is_success() => return Ok(response),
                Ok(Ok(response)) => {
                    let status = response.status();
                    let why = explanation(&text(response).await.unwrap_or_default());
                    let error = anyhow::anyhow!("{origin} responded {status}{why}");
                    if !status.is_server_error() && status != StatusCode::TOO_MANY_REQUESTS {
                        return Err(error);
                    }
                    error
                }
                Ok(Err(error)) => anyhow::Error::new(error.without_url())
                    .context(format!("cannot reach {origin}")),
                Err(_) => anyhow::anyhow!("{origin} did not respond within {limit:?}"),
            };
            if attempt == ATTEMPTS {
                return Err(error);
            }
            tokio::time::sleep(RETRY_PAUSE * attempt).await;
            attempt += 1;
        }
    }
}

async fn text(mut response: Response) -> anyhow::Result<String> {
    let read = async {
        let mut body = Vec::new();
        while let Some(chunk) = response
            .chunk()
            .await
            .map_err(reqwest::Error::without_url)?
        {
            body.extend_from_slice(&chunk);
            ensure!(
                body.len() <= RESPONSE_BYTES_MAX,
                "the response of S3 is too large"
            );
        }
        Ok(String::from_utf8_lossy(&body).into_owned())
    };
    let read = tokio::time::timeout(REQUEST_TIMEOUT, read).await;
    read.context("the response of S3 stalled")?
}

/// The code and message of an S3 error document, each after a colon.
fn explanation(xml: &str) -> String {
    let element = |name: &str| {
        let (_, rest) = xml.split_once(&format!("<{name}>"))?;
        Some(format!(": {}", rest.split_once('<')?.0))
    };
    ["Code", "Message"]
        .into_iter()
        .filter_map(element)
        .collect()
}

/// An object that is being written: in one request if it is small, and otherwise in parts.
pub(super) struct Upload<'a> {
    bucket: &'a Bucket,
    key: String,
    /// At most one part, and one chunk.
    buffer: Vec<u8>,
    bytes: u64,
    /// Of the multipart upload, once it has begun.
    id: Option<String>,
    etags: Vec<String>,
}

impl Upload<'_> {
    pub(super) async fn write(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        self.buffer.extend_from_slice(bytes);
        self.bytes += bytes.len() as u64;
        // Some services require parts of equal size.
        let size = PART_BYTES * (1 + self.etags.len() / PARTS_PER_SIZE);
        if self.buffer.len() > size {
            let rest = self.buffer.split_off(size);
            let part = std::mem::replace(&mut self.buffer, rest);
            self.send_part(part.into()).await?;
        }
        Ok(())
    }

    pub(super) async fn commit(&mut self) -> anyhow::Result<()> {
        let s3 = self.bucket;
        let rest = Bytes::from(std::mem::take(&mut self.buffer));
        if let Some(id) = self.id.clone() {
            self.send_part(rest).await?;
            let etags = self.etags.iter().map(String::as_str);
            let action =
                s3.bucket
                    .complete_multipart_upload(Some(&s3.credentials), &self.key, &id, etags);
            let (url, body) = (action.sign(SIGNATURE_LIFETIME), action.body());
            // This request can fail after its status 200 was sent.
            let result = text(s3.send(Method::POST, url, body.into()).await?).await?;
            ensure!(
                !result.contains("<Error>"),
                "S3 did not complete the upload{}",
                explanation(&result)
            );
            self.id = None;
        } else {
            let url = s3
                .bucket
                .put_object(Some(&s3.credentials), &self.key)
                .sign(SIGNATURE_LIFETIME);
            s3.send(Method::PUT, url, rest).await?;
        }
        let stored = s3.size(&self.key).await?;
        ensure!(
            stored == Some(self.bytes),
            "S3 lists {} bytes after {} were uploaded",
            stored.unwrap_or_default(),
            self.bytes
        );
        Ok(())
    }

    pub(super) async fn abort(self) {
        let (s3, Some(id)) = (self.bucket, &self.id) else {
            return;
        };
        let url = s3
            .bucket
            .abort_multipart_upload(Some(&s3.credentials), &self.key, id)
            .sign(SIGNATURE_LIFETIME);
        if let Err(error) = s3.send(Method::DELETE, url, Bytes::new()).await {
            tracing::warn!(%error, key = %self.key, "cannot abort a multipart upload");
        }
    }

    async fn send_part(&mut self, part: Bytes) -> anyhow::Result<()> {
        let s3 = self.bucket;
        let credentials = Some(&s3.credentials);
        let id = match &self.id {
            Some(id) => id,
            None => {
                let url = s3
                    .bucket
                    .create_multipart_upload(credentials, &self.key)
                    .sign(SIGNATURE_LIFETIME);
                let created = text(s3.send(Method::POST, url, Bytes::new()).await?).await?;
                let created = CreateMultipartUpload::parse_response(&created)
                    .context("S3 sent an invalid upload ID")?;
                self.id.insert(created.upload_id().to_owned())
            }
        };
        let number =
            u16::try_from(self.etags.len() + 1).context("the archive has too many parts")?;
        let url = s3
            .bucket
            .upload_part(credentials, &self.key, number, id)
            .sign(SIGNATURE_LIFETIME);
        let response = s3.send(Method::PUT, url, part).await?;
        let etag = response
            .headers()
            .get(header::ETAG)
            .and_then(|etag| etag.to_str().ok());
        self.etags
            .push(etag.context("S3 sent no ETag for a part")?.to_owned());
        Ok(())
    }
}
