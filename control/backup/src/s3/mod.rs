//! The S3 requests that backups need. `rusty-s3` signs them; signed URLs are kept out of error messages.

mod document;
mod request;
#[cfg(test)]
mod tests;
mod upload;

use std::io;
use std::time::Duration;

use anyhow::{Context, bail};
use http::Method;
use reqwest::Response;
use rusty_s3::{Credentials, S3Action};

use crate::volume_transfer::Chunks;
use request::Request;
pub(crate) use upload::Upload;

/// All attempts of a request must begin within this time.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(60 * 60);
/// Pages of a listing, of up to 1,000 keys each.
const PAGES_MAX: usize = 1_000;

pub struct Bucket {
    bucket: rusty_s3::Bucket,
    credentials: Credentials,
    http: reqwest::Client,
    /// The size of every part of an upload but the last.
    part_bytes: usize,
}

impl Bucket {
    pub(crate) fn new(
        bucket: rusty_s3::Bucket,
        credentials: Credentials,
        http: reqwest::Client,
        part_bytes: usize,
    ) -> Self {
        Self {
            bucket,
            credentials,
            http,
            part_bytes,
        }
    }

    pub(crate) fn name(&self) -> &str {
        self.bucket.name()
    }

    /// Names and sizes of the objects directly below `prefix`.
    pub(crate) async fn list(&self, prefix: &str) -> anyhow::Result<Vec<(String, u64)>> {
        let (mut all, mut token) = (Vec::new(), None::<String>);
        for _ in 0..PAGES_MAX {
            let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
            action.with_prefix(prefix);
            action.with_delimiter("/");
            if let Some(token) = token {
                action.with_continuation_token(token);
            }
            let request = Request::new(Method::GET, action.sign(SIGNATURE_LIFETIME));
            let page = request.document(&self.http).await?.into_page();
            let page = page.context("S3 sent an invalid listing")?;
            for (key, size) in page.objects {
                all.extend(key.strip_prefix(prefix).map(|name| (name.to_owned(), size)));
            }
            token = page.next;
            if token.is_none() {
                return Ok(all);
            }
        }
        bail!("the listing has more than {PAGES_MAX} pages; use a prefix for backups alone")
    }

    /// The size of an object, if it exists. Unlike `HEAD`, a listing explains its failures.
    pub(crate) async fn size(&self, key: &str) -> anyhow::Result<Option<u64>> {
        let found = self
            .list(key)
            .await?
            .into_iter()
            .find(|(rest, _)| rest.is_empty());
        Ok(found.map(|(_, size)| size))
    }

    pub(crate) async fn get(&self, key: &str) -> anyhow::Result<Chunks> {
        let url = self
            .bucket
            .get_object(Some(&self.credentials), key)
            .sign(SIGNATURE_LIFETIME);
        let response = Request::new(Method::GET, url).send(&self.http).await?;
        let next = |mut response: Response| async move {
            let chunk = response
                .chunk()
                .await
                .map_err(|e| io::Error::other(e.without_url()))?;
            Ok(chunk.map(|chunk| (chunk, response)))
        };
        Ok(Box::pin(futures::stream::try_unfold(response, next)))
    }

    pub(crate) async fn delete(&self, key: &str) -> anyhow::Result<()> {
        let url = self
            .bucket
            .delete_object(Some(&self.credentials), key)
            .sign(SIGNATURE_LIFETIME);
        Request::new(Method::DELETE, url).send(&self.http).await?;
        Ok(())
    }

    pub(crate) fn upload(&self, key: String) -> Upload<'_> {
        Upload::new(self, key)
    }
}
