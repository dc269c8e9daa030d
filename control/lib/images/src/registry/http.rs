//! Dispatches requests, and serves reads.

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use http::header::{ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, Method};
use serde_json::json;

use super::copies::{Incoming, SearchLimit};
use super::error::OciError;
use super::protocol::{CONTENT_DIGEST, Query, next_page};
use super::route::{self, Route};
use super::{Registry, range, upload_api};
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
            (_, Route::Referrers { name, subject }) if read => {
                self.referrers(&name, subject, &query).await
            }
            (&Method::GET, Route::Images { name }) => self.images(&name).await,
            (&Method::DELETE, Route::Unused { name }) => self.delete_unused(&name, &parts).await,
            (_, Route::Blob { digest, .. }) if read => {
                self.get_blob(digest, parts.method == Method::HEAD, headers)
                    .await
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
        let next = next_names("/v2/_catalog", n, &names, more);
        Ok((next, axum::Json(json!({"repositories": names}))).into_response())
    }

    async fn tags(&self, name: &str, query: &Query) -> Result<Response, OciError> {
        let n = query.page_size()?;
        let tags = self.inner.index.tags(name, query.last.as_deref(), n).await;
        let tags = tags.map_err(|e| OciError::index(name, e))?;
        let (tags, more) = tags.ok_or_else(|| OciError::name_unknown(name))?;
        let next = next_names(&format!("/v2/{name}/tags/list"), n, &tags, more);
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
        let head = head.then_some(SearchLimit::All);
        self.content(digest, &entry.media_type, head).await
    }

    async fn get_blob(
        &self,
        digest: Digest,
        head: bool,
        headers: &HeaderMap,
    ) -> Result<Response, OciError> {
        let part = match range::requested(headers).filter(|_| !head) {
            Some(range) => range::serve(&self.inner.copies, digest, &range).await?,
            None => None,
        };
        let head = head.then_some(SearchLimit::Majority);
        let response = match part {
            Some(part) => part,
            None => {
                self.content(digest, "application/octet-stream", head)
                    .await?
            }
        };
        Ok(([(ACCEPT_RANGES, "bytes")], response).into_response())
    }

    /// With `head`, only the size is looked for.
    async fn content(
        &self,
        digest: Digest,
        media_type: &str,
        head: Option<SearchLimit>,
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
}

fn next_names(path: &str, n: usize, names: &[String], more: bool) -> HeaderMap {
    match names.last() {
        Some(last) if more => next_page(path, &[("n", &n.to_string()), ("last", last)]),
        _ => HeaderMap::new(),
    }
}
