//! Dispatches requests, serves reads, and accepts manifests.

use std::collections::BTreeSet;
use std::time::SystemTime;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, LINK};
use http::{HeaderMap, HeaderName, Method};
use jiff::Timestamp;
use serde_json::json;
use tokio::time::timeout;

use super::copies::{Effort, Incoming, Missing};
use super::error::OciError;
use super::protocol::{CONTENT_DIGEST, Query, created};
use super::repository::{self, Entry, Push};
use super::route::{self, Route};
use super::{Registry, upload_api};
use crate::layout::{DOCKER_LIST, DOCKER_MANIFEST, INDEX, MANIFEST, Manifest};
use crate::{Digest, Version};

const API_VERSION: HeaderName = HeaderName::from_static("docker-distribution-api-version");

pub(super) fn router(registry: Registry) -> Router {
    Router::new()
        .route("/v2", any(handle))
        .route("/v2/", any(handle))
        .route("/v2/{*rest}", any(handle))
        .with_state(registry)
}

async fn handle(State(registry): State<Registry>, request: Request) -> Response {
    // HEAD is answered like GET: hyper leaves the body out and keeps Content-Length.
    let mut response = match registry.dispatch(request).await {
        Ok(response) => response,
        Err(e) => e.into_response(),
    };
    let version = http::HeaderValue::from_static("registry/2.0");
    response.headers_mut().insert(API_VERSION, version);
    response
}

impl Registry {
    async fn dispatch(&self, request: Request) -> Result<Response, OciError> {
        let (parts, body) = request.into_parts();
        let route = route::parse(parts.uri.path())?;
        let query = Query::parse(parts.uri.query());
        let headers = &parts.headers;
        let read = parts.method == Method::GET || parts.method == Method::HEAD;
        match (&parts.method, route) {
            (_, Route::Base) if read => Ok(axum::Json(json!({})).into_response()),
            (&Method::GET, Route::Catalog) => self.catalog(&query).await,
            (&Method::GET, Route::Tags { name }) => self.tags(&name, &query).await,
            (_, Route::Manifest { name, version }) if read => {
                self.get_manifest(&name, &version, parts.method == Method::HEAD)
                    .await
            }
            (&Method::PUT, Route::Manifest { name, version }) => {
                self.put_manifest(&name, &version, headers, body).await
            }
            (&Method::DELETE, Route::Manifest { name, version }) => {
                self.delete_manifest(&name, &version, &parts).await
            }
            (&Method::GET, Route::Images { name }) => self.images(&name).await,
            (&Method::DELETE, Route::Unused { name }) => self.delete_unused(&name, &parts).await,
            (_, Route::Blob { digest, .. }) if read => {
                self.get_blob(digest, parts.method == Method::HEAD).await
            }
            (&Method::POST, Route::NewUpload { name }) => {
                upload_api::begin(&self.inner.copies, &name, &query, body).await
            }
            (
                &Method::GET | &Method::PATCH | &Method::PUT | &Method::DELETE,
                Route::Upload { name, id },
            ) => {
                upload_api::continue_anywhere(&self.inner.copies, (&name, &id), &parts, body).await
            }
            (method, _) => Err(OciError::method(method, parts.uri.path())),
        }
    }

    async fn catalog(&self, query: &Query) -> Result<Response, OciError> {
        let n = query.page_size()?;
        let names = self.inner.index.names(query.last.as_deref(), n).await;
        let (names, more) = names.map_err(|e| OciError::index("", e))?;
        let next = next_page("/v2/_catalog", n, &names, more);
        Ok((next, axum::Json(json!({"repositories": names}))).into_response())
    }

    async fn tags(&self, name: &str, query: &Query) -> Result<Response, OciError> {
        let n = query.page_size()?;
        let tags = self.inner.index.tags(name, query.last.as_deref(), n).await;
        let tags = tags.map_err(|e| OciError::index(name, e))?;
        let (tags, more) = tags.ok_or_else(|| OciError::name_unknown(name))?;
        let next = next_page(&format!("/v2/{name}/tags/list"), n, &tags, more);
        Ok((next, axum::Json(json!({"name": name, "tags": tags}))).into_response())
    }

    async fn get_manifest(
        &self,
        name: &str,
        version: &Version,
        head: bool,
    ) -> Result<Response, OciError> {
        let repository = self.existing(name).await?;
        let (digest, entry) = repository
            .find(version)
            .ok_or_else(|| OciError::manifest_unknown(name, version))?;
        let head = head.then_some(Effort::All);
        self.content(digest, &entry.media_type, head).await
    }

    async fn get_blob(&self, digest: Digest, head: bool) -> Result<Response, OciError> {
        let head = head.then_some(Effort::Majority);
        self.content(digest, "application/octet-stream", head).await
    }

    /// With `head`, only the size is looked for.
    async fn content(
        &self,
        digest: Digest,
        media_type: &str,
        head: Option<Effort>,
    ) -> Result<Response, OciError> {
        let copies = &self.inner.copies;
        let found = if let Some(effort) = head {
            let body = Body::empty();
            let size = copies.size(digest, effort).await;
            size.map(|size| Incoming { size, body })
        } else {
            copies.read(digest).await
        };
        let Incoming { size, body } = found.map_err(|m| OciError::missing(&digest, m))?;
        let headers = [
            (CONTENT_TYPE, media_type.to_owned()),
            (CONTENT_LENGTH, size.to_string()),
            (CONTENT_DIGEST, digest.to_string()),
        ];
        Ok((headers, body).into_response())
    }

    async fn put_manifest(
        &self,
        name: &str,
        version: &Version,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<Response, OciError> {
        let _place = self.inner.pushes.try_acquire().map_err(|_| {
            OciError::too_many("too many pushes are in progress; try again shortly".to_owned())
        })?;
        let bytes = self.manifest_bytes(body).await?;
        let digest = Digest::of(&bytes);
        if let Version::Digest(expected) = version
            && *expected != digest
        {
            return Err(OciError::digest_invalid(format!(
                "the manifest's digest is {digest} and not {expected}"
            )));
        }
        let content_type = headers
            .get(CONTENT_TYPE)
            .and_then(|v| v.to_str().ok())
            .map(|v| v.split(';').next().unwrap_or(v).trim());
        let (entry, parts) = describe(&bytes, content_type)?;
        let tag = match version {
            Version::Tag(tag) if repository::is_reserved(tag) => {
                let why = format!("the tag {tag:?} is reserved");
                return Err(OciError::manifest_invalid(why));
            }
            Version::Tag(tag) => Some(tag.as_str()),
            Version::Digest(_) => None,
        };
        self.place(digest, &bytes, &entry).await?;
        let push = Push {
            tag,
            digest,
            entry: &entry,
            at: Timestamp::now().as_second(),
        };
        let index = &self.inner.index;
        let put = index.put(name, &push, &parts, self.recent_since()).await;
        put.map_err(|e| OciError::index(name, e))?;
        Ok(created(&format!("/v2/{name}/manifests/{digest}"), digest))
    }

    /// Stores a manifest and everything that it refers to on this server and on a majority, where
    /// they are kept until the index refers to them.
    async fn place(&self, digest: Digest, bytes: &[u8], entry: &Entry) -> Result<(), OciError> {
        let (copies, limits) = (&self.inner.copies, &self.inner.limits);
        // Wall-clock time, which advances during suspend, as the age of blobs does.
        let began = SystemTime::now();
        copies.store(digest, bytes).await?;
        let mut needed = BTreeSet::from([digest]);
        needed.extend(&entry.references);
        let needed: Vec<Digest> = needed.into_iter().collect();
        let work = async {
            for blob in &needed {
                copies.bring(*blob).await.map_err(|missing| match missing {
                    Missing::Nowhere => OciError::manifest_blob_unknown(blob),
                    unreachable => OciError::missing(blob, unreachable),
                })?;
            }
            let spread = copies.spread(&needed).await;
            spread.map_err(|e| OciError::unavailable(e.to_string()))
        };
        timeout(limits.push_max, work).await.map_err(|_| {
            let max = limits.push_max;
            OciError::unavailable(format!("the other servers took longer than {max:?}"))
        })??;
        // The blobs' grace period must not expire before the index refers to them.
        if began.elapsed().is_ok_and(|took| took < limits.grace / 2) {
            return Ok(());
        }
        let why = "the push took so long that its blobs may be gone";
        Err(OciError::unavailable(why.to_owned()))
    }

    async fn manifest_bytes(&self, body: Body) -> Result<Bytes, OciError> {
        let limits = &self.inner.limits;
        let max = limits.manifest_bytes_max;
        let whole = axum::body::to_bytes(body, max);
        match timeout(limits.body_idle, whole).await {
            Ok(Ok(bytes)) => Ok(bytes),
            Ok(Err(e)) => Err(OciError::too_large(format!(
                "cannot read the manifest, which may have at most {max} bytes: {e}"
            ))),
            Err(_) => Err(OciError::manifest_invalid(format!(
                "the manifest did not arrive within {:?}",
                limits.body_idle
            ))),
        }
    }
}

/// Reads a manifest far enough to know its type, what it needs, and the manifests that it lists.
fn describe(bytes: &[u8], content_type: Option<&str>) -> Result<(Entry, Vec<Digest>), OciError> {
    let manifest: Manifest = serde_json::from_slice(bytes)
        .map_err(|e| OciError::manifest_invalid(format!("the manifest cannot be read: {e}")))?;
    if manifest.schema_version != 2 {
        return Err(OciError::manifest_invalid(format!(
            "schemaVersion is {} and 2 is expected",
            manifest.schema_version
        )));
    }
    let named = manifest.media_type.as_deref();
    let given = content_type.filter(|t| *t != "application/json");
    if let (Some(named), Some(given)) = (named, given)
        && named != given
    {
        return Err(OciError::manifest_invalid(format!(
            "mediaType is {named} and Content-Type is {given}"
        )));
    }
    let fallback = if manifest.config.is_some() {
        MANIFEST
    } else {
        INDEX
    };
    // BuildKit's cache lists layers in an index.
    let types = [MANIFEST, INDEX, DOCKER_MANIFEST, DOCKER_LIST];
    let parts = manifest.manifests.iter();
    let parts = parts.filter(|part| types.contains(&part.media_type.as_str()));
    let entry = Entry {
        media_type: named.or(given).unwrap_or(fallback).to_owned(),
        size: bytes.len() as u64,
        references: manifest.references().map(|d| d.digest).collect(),
    };
    Ok((entry, parts.map(|part| part.digest).collect()))
}

fn next_page(path: &str, n: usize, names: &[String], more: bool) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if let (true, Some(last)) = (more, names.last()) {
        let query = form_urlencoded::Serializer::new(String::new())
            .append_pair("n", &n.to_string())
            .append_pair("last", last)
            .finish();
        if let Ok(value) = format!("<{path}?{query}>; rel=\"next\"").parse() {
            headers.insert(LINK, value);
        }
    }
    headers
}
