//! Requests that go only to the cluster's own registry: push, list and delete.

use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, LINK, LOCATION};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use kube::client::Body;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::ImageError;
use super::error::ErrorContext;
use super::read::{Reader, SMALL_BYTES_MAX, Via};
use crate::layout::{Layer, Manifest};
use crate::{Digest, Reference, Version};

/// The timeout of a request and its response. It allows 512 MiB at about 2 MB/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(240);

/// A request in progress, with the action and image for its error messages.
pub(super) struct Call<'a> {
    pub(super) client: &'a kube::Client,
    pub(super) about: ErrorContext,
}

impl Call<'_> {
    pub(super) async fn send(
        &self,
        request: http::request::Builder,
        body: Bytes,
        expect: &[StatusCode],
    ) -> Result<Response<Body>, ImageError> {
        let request = request
            .body(Body::from(body))
            .map_err(|e| self.about.damaged(e))?;
        let response = tokio::time::timeout(REQUEST_TIMEOUT, self.client.send(request))
            .await
            .map_err(|_| {
                let why = format!("no response within {REQUEST_TIMEOUT:?}");
                self.about.damaged(why)
            })?
            .map_err(|e| self.about.transport(Box::new(e)))?;
        let status = response.status();
        if expect.contains(&status) {
            return Ok(response);
        }
        let text = self.read(response).await.unwrap_or_default();
        Err(self.about.refused(status, &text))
    }

    async fn read(&self, response: Response<Body>) -> Result<Bytes, ImageError> {
        let body = Limited::new(response.into_body(), SMALL_BYTES_MAX).collect();
        let body = tokio::time::timeout(REQUEST_TIMEOUT, body)
            .await
            .map_err(|_| {
                let why = format!("the response took over {REQUEST_TIMEOUT:?}");
                self.about.damaged(why)
            })?
            .map_err(|e| {
                self.about
                    .damaged(format!("the response was interrupted: {e}"))
            })?;
        Ok(body.to_bytes())
    }

    /// Uploads a blob unless the registry has it.
    pub(super) async fn put_blob(&self, name: &str, blob: Layer) -> Result<(), ImageError> {
        let encoded = encode(&Version::Digest(blob.descriptor.digest));
        let head = Request::builder()
            .method(Method::HEAD)
            .uri(format!("/v2/{name}/blobs/{encoded}"));
        // The response to HEAD has no body, so the next request gets the reason for a refusal.
        let there = [StatusCode::OK, StatusCode::NOT_FOUND, StatusCode::FORBIDDEN];
        let found = self.send(head, Bytes::new(), &there).await?;
        if found.status() == StatusCode::OK {
            return Ok(());
        }
        let post = Request::post(format!("/v2/{name}/blobs/uploads/"));
        let begun = self
            .send(post, Bytes::new(), &[StatusCode::ACCEPTED])
            .await?;
        let location = begun
            .headers()
            .get(LOCATION)
            .and_then(|l| l.to_str().ok())
            .ok_or_else(|| {
                self.about
                    .damaged("the registry returned no upload location")
            })?;
        let separator = if location.contains('?') { '&' } else { '?' };
        let put = Request::put(format!("{location}{separator}digest={encoded}"))
            .header(CONTENT_TYPE, "application/octet-stream");
        self.send(put, blob.content, &[StatusCode::CREATED]).await?;
        Ok(())
    }

    /// Fetches a manifest and its digest. An index is returned unresolved.
    pub(super) async fn manifest(
        &self,
        reference: &Reference,
    ) -> Result<(Digest, Manifest), ImageError> {
        let reader = Reader {
            via: Via::Cluster(self.client.clone()),
            about: self.about.clone(),
            name: reference.name.clone(),
        };
        reader.manifest(&reference.version).await
    }

    /// The body of a response, as JSON.
    pub(super) async fn json<T: serde::de::DeserializeOwned>(
        &self,
        response: Response<Body>,
    ) -> Result<T, ImageError> {
        let bytes = self.read(response).await?;
        serde_json::from_slice(&bytes)
            .map_err(|e| self.about.damaged(format!("the list cannot be read: {e}")))
    }

    /// All pages of a list, following `Link` headers.
    pub(super) async fn pages<P: serde::de::DeserializeOwned>(
        &self,
        path: String,
        items: impl Fn(P) -> Vec<String>,
    ) -> Result<Vec<String>, ImageError> {
        let mut all = Vec::new();
        let mut next = Some(path);
        while let Some(path) = next {
            let response = self
                .send(Request::get(path), Bytes::new(), &[StatusCode::OK])
                .await?;
            next = response
                .headers()
                .get(LINK)
                .and_then(|l| l.to_str().ok())
                .and_then(|l| l.strip_prefix('<')?.split_once('>'))
                .map(|(path, _)| path.to_owned());
            let page = items(self.json(response).await?);
            if page.is_empty() {
                break;
            }
            all.extend(page);
        }
        Ok(all)
    }
}

/// Encodes a tag or digest for a URL path.
pub(super) fn encode(version: &Version) -> String {
    match version {
        Version::Tag(tag) => tag.clone(),
        Version::Digest(digest) => {
            utf8_percent_encode(&digest.to_string(), NON_ALPHANUMERIC).to_string()
        }
    }
}
