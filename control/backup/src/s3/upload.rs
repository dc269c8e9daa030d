//! Writes an object: in one request if it is small, and otherwise in parts.

use anyhow::{Context, ensure};
use bytes::Bytes;
use http::{Method, header};
use rusty_s3::S3Action;

use super::request::{Refusal, Request};
use super::{Bucket, SIGNATURE_LIFETIME};

/// The limit of S3.
const PARTS_MAX: u16 = 10_000;

pub struct Upload<'a> {
    s3: &'a Bucket,
    key: String,
    /// At most one part, and one chunk.
    buffer: Vec<u8>,
    bytes: u64,
    /// Of the multipart upload, once it has begun.
    id: Option<String>,
    etags: Vec<String>,
}

impl<'a> Upload<'a> {
    pub(super) fn new(s3: &'a Bucket, key: String) -> Self {
        Self {
            s3,
            key,
            buffer: Vec::new(),
            bytes: 0,
            id: None,
            etags: Vec::new(),
        }
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        self.bytes += bytes.len() as u64;
        ensure!(
            self.bytes <= self.s3.part_bytes as u64 * u64::from(PARTS_MAX),
            "the archive needs more than the {PARTS_MAX} parts that S3 allows; raise --s3-part-size"
        );
        self.buffer.extend_from_slice(bytes);
        // Some services, such as Cloudflare R2, require parts of equal size.
        while self.buffer.len() > self.s3.part_bytes {
            let rest = self.buffer.split_off(self.s3.part_bytes);
            let part = std::mem::replace(&mut self.buffer, rest);
            self.send_part(part.into()).await?;
        }
        Ok(())
    }

    pub(crate) async fn commit(&mut self) -> anyhow::Result<()> {
        let s3 = self.s3;
        let rest = Bytes::from(std::mem::take(&mut self.buffer));
        if let Some(id) = self.id.clone() {
            self.send_part(rest).await?;
            self.complete(&id).await?;
        } else {
            let action = s3.bucket.put_object(Some(&s3.credentials), &self.key);
            let request = Request::put(action, rest);
            request.send(&s3.http).await?;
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

    pub(crate) async fn abort(self) {
        let (s3, Some(id)) = (self.s3, &self.id) else {
            return;
        };
        let url = s3
            .bucket
            .abort_multipart_upload(Some(&s3.credentials), &self.key, id)
            .sign(SIGNATURE_LIFETIME);
        if let Err(error) = Request::new(Method::DELETE, url).send(&s3.http).await {
            tracing::warn!(%error, key = %self.key, "cannot abort a multipart upload");
        }
    }

    async fn begin(&self) -> anyhow::Result<String> {
        let s3 = self.s3;
        let url = s3
            .bucket
            .create_multipart_upload(Some(&s3.credentials), &self.key)
            .sign(SIGNATURE_LIFETIME);
        let created = Request::post(url, Bytes::new()).document(&s3.http).await?;
        ensure!(!created.upload_id.is_empty(), "S3 sent no upload ID");
        Ok(created.upload_id)
    }

    async fn send_part(&mut self, part: Bytes) -> anyhow::Result<()> {
        let s3 = self.s3;
        let id = match self.id.take() {
            Some(id) => id,
            None => self.begin().await?,
        };
        let id = self.id.insert(id);
        let number = u16::try_from(self.etags.len() + 1)?;
        let action = s3
            .bucket
            .upload_part(Some(&s3.credentials), &self.key, number, id);
        let request = Request::put(action, part);
        let response = request.send(&s3.http).await?;
        let etag = response.headers().get(header::ETAG);
        let etag = etag.and_then(|etag| etag.to_str().ok());
        let etag = etag.context("S3 sent no ETag for a part")?;
        self.etags.push(etag.to_owned());
        Ok(())
    }

    async fn complete(&mut self, id: &str) -> anyhow::Result<()> {
        let s3 = self.s3;
        let request = {
            let (credentials, etags) =
                (Some(&s3.credentials), self.etags.iter().map(String::as_str));
            let action = s3
                .bucket
                .complete_multipart_upload(credentials, &self.key, id, etags);
            Request::post(action.sign(SIGNATURE_LIFETIME), action.body().into())
        };
        if let Err(error) = request.document(&s3.http).await {
            // An earlier attempt whose response was lost may have completed the upload.
            let refusal = error.downcast_ref::<Refusal>();
            let is_gone = refusal.is_some_and(|refusal| refusal.code == "NoSuchUpload");
            if !is_gone || s3.size(&self.key).await?.is_none() {
                return Err(error.context("S3 did not complete the upload"));
            }
        }
        self.id = None;
        Ok(())
    }
}
