//! A static site that the node serves from an image, alone or before the image's handler.
//!
//! `index` finds a request's file, `head` decides on the response, and `content` supplies its bytes.

mod content;
mod head;
mod index;
#[cfg(test)]
mod tests;

pub use index::SiteIndex;

use euston_network::{Body, empty, full, plain};
use euston_shares::Tenant;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use index::{Entry, Target};
use std::any::Any;
use std::sync::Arc;

/// The site of one container.
#[derive(Clone)]
pub struct Site {
    index: Arc<SiteIndex>,
    tenant: Tenant,
    has_handler: bool,
    _lease: Arc<dyn Any + Send + Sync>,
}

/// What the site does with a request.
pub(crate) enum Served {
    Response(Response<Body>),
    /// It is for the handler. A 404 of the handler is replaced with [`Site::fallback`], if this is set.
    Passed(Option<PageRequest>),
}

/// What the fallback needs to know of a request.
pub(crate) struct PageRequest(Box<(Method, HeaderMap)>);

impl Site {
    /// Reading files counts against `tenant`. `lease` protects them from garbage collection.
    pub fn new(
        index: Arc<SiteIndex>,
        tenant: Tenant,
        has_handler: bool,
        lease: Arc<dyn Any + Send + Sync>,
    ) -> Self {
        Self {
            index,
            tenant,
            has_handler,
            _lease: lease,
        }
    }

    pub(crate) async fn serve(&self, request: &http::request::Parts) -> Served {
        let (method, headers, path) = (&request.method, &request.headers, request.uri.path());
        if !matches!(*method, Method::GET | Method::HEAD) {
            return match self.has_handler {
                true => Served::Passed(None),
                false => Served::Response(not_allowed()),
            };
        }
        let fallback = self.index.fallback.as_ref();
        Served::Response(match self.index.resolve(path) {
            Some(Target::File(file)) => self.respond(file, method, headers).await,
            Some(Target::Directory) => redirect(&request.uri),
            // A script that calls the API must get its 404.
            None if self.has_handler => {
                let is_page = fallback.is_some() && accepts_html(headers);
                let page = is_page.then(|| Box::new((method.clone(), headers.clone())));
                return Served::Passed(page.map(PageRequest));
            }
            // A missing script or image must not become a page.
            None => match fallback.filter(|_| accepts_html(headers) || !has_extension(path)) {
                Some(file) => self.respond(file, method, headers).await,
                None => self.not_found(method).await,
            },
        })
    }

    /// The response to a request for a page that neither the site nor the handler has.
    pub(crate) async fn fallback(&self, request: PageRequest) -> Option<Response<Body>> {
        let (file, (method, headers)) = (self.index.fallback.as_ref()?, &*request.0);
        let mut response = self.respond(file, method, headers).await;
        let accept = HeaderValue::from_static("accept");
        response.headers_mut().append(header::VARY, accept);
        Some(response)
    }

    async fn not_found(&self, method: &Method) -> Response<Body> {
        let Some(page) = self.index.not_found_page() else {
            return plain(StatusCode::NOT_FOUND, "the site has no such file");
        };
        let mut response = self.respond(page, method, &HeaderMap::new()).await;
        if response.status().is_success() {
            *response.status_mut() = StatusCode::NOT_FOUND;
            response.headers_mut().remove(header::ETAG);
        }
        response
    }

    async fn respond(
        &self,
        file: &Arc<Entry>,
        method: &Method,
        request: &HeaderMap,
    ) -> Response<Body> {
        let is_unconditional = method == Method::GET && head::is_unconditional(file, request);
        if is_unconditional && let Some((headers, content)) = file.cache.response() {
            let mut response = Response::new(full(content));
            *response.headers_mut() = headers;
            return response;
        }
        // Boxed, so that the requests above do not carry its state.
        let built = Box::pin(async {
            let head = head::of(&self.index, file, request).await?;
            let body = match head.body.filter(|_| method == Method::GET) {
                Some((variant, range)) => content::body(self, variant, range).await?,
                None => empty(),
            };
            if is_unconditional {
                file.cache.keep_headers(&head.parts.headers);
            }
            Ok(Response::from_parts(head.parts, body))
        });
        built.await.unwrap_or_else(|error: std::io::Error| {
            tracing::warn!(file = &*file.name, %error, "cannot read a file of a static site");
            plain(StatusCode::INTERNAL_SERVER_ERROR, "cannot read the file")
        })
    }
}

fn accepts_html(headers: &HeaderMap) -> bool {
    let mut values = headers.get_all(header::ACCEPT).iter();
    values.any(|value| value.to_str().is_ok_and(|text| text.contains("text/html")))
}

fn has_extension(path: &str) -> bool {
    path.rsplit('/')
        .next()
        .is_some_and(|last| last.contains('.'))
}

fn not_allowed() -> Response<Body> {
    let mut response = plain(StatusCode::METHOD_NOT_ALLOWED, "the site has only files");
    let allowed = HeaderValue::from_static("GET, HEAD");
    response.headers_mut().insert(header::ALLOW, allowed);
    response
}

/// The location is relative, so that it stays on the host and below a prefix that a gateway removes.
fn redirect(uri: &http::Uri) -> Response<Body> {
    let last = uri.path().rsplit('/').next().unwrap_or_default();
    let query = uri.query().map(|query| format!("?{query}"));
    let location = format!("./{last}/{}", query.unwrap_or_default());
    let mut response = Response::new(empty());
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    if let Ok(location) = location.try_into() {
        response.headers_mut().insert(header::LOCATION, location);
    }
    response
}
