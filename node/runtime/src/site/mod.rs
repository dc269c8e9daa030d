//! A static site that the node serves from an image, alone or before the image's handler.
//!
//! `index` finds a request's file, `rules` may choose another, `head` decides on the response, and `content` supplies its bytes,
//! from memory or as a `download`.

mod content;
mod download;
mod head;
mod index;
mod rules;
#[cfg(test)]
mod tests;

pub use index::SiteIndex;

use euston_network::{Body, empty, full, plain};
use euston_shares::Tenant;
use euston_site::{Action, names};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use index::{Entry, Target};
use percent_encoding::percent_decode_str;
use std::any::Any;
use std::sync::Arc;

/// The site of one container.
#[derive(Clone)]
pub struct Site {
    index: Arc<SiteIndex>,
    tenant: Tenant,
    pub(crate) has_handler: bool,
    _lease: Arc<dyn Any + Send + Sync>,
}

/// What the site does with a request.
pub(crate) enum Served {
    Response(Response<Body>),
    /// It is for the handler. A 404 of the handler is replaced with [`Site::fallback`], if this is set.
    Passed(Option<PageRequest>),
}

/// A request, and the rewrite that takes the place of the fallback for it.
pub(crate) struct PageRequest(Box<(Parts, Option<Action>)>);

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

    pub(crate) async fn serve(&self, request: &Parts) -> Served {
        let (method, headers, path) = (&request.method, &request.headers, request.uri.path());
        let rules = &self.index.rules;
        if rules.refuse(request) {
            return Served::Response(plain(StatusCode::URI_TOO_LONG, "the path is too long"));
        }
        let is_read = matches!(*method, Method::GET | Method::HEAD);
        let target = is_read.then(|| self.index.resolve(path)).flatten();
        let action = match rules.action(request, target.map(|target| &*target.file().name)) {
            // After any other redirect, the client would drop its method and body.
            Ok(action) => {
                action.filter(|action| is_read || matches!(action.status.as_u16(), 307 | 308))
            }
            Err(error) => {
                return Served::Response(plain(StatusCode::URI_TOO_LONG, &error.to_string()));
            }
        };
        let fallback = self.index.fallback.as_ref();
        let response = match (action, target) {
            (Some(action), _) if action.status.is_redirection() => {
                return Served::Response(redirect(action.status, action.to));
            }
            (Some(action), _) if action.is_forced || !self.has_handler => {
                Box::pin(self.rewrite(request, &action)).await
            }
            (_, Some(Target::File(file))) => {
                mark_aliased(path, file, self.respond(file, method, headers).await)
            }
            (_, Some(Target::Directory(_))) => return Served::Response(add_slash(&request.uri)),
            (action, None) if self.has_handler => {
                return Served::Passed(is_read.then(|| self.page(request, action)).flatten());
            }
            _ if !is_read => not_allowed(),
            // A missing script or image must not become a page.
            _ => match fallback.filter(|_| accepts_html(headers) || !has_extension(path)) {
                Some(file) => self.respond(file, method, headers).await,
                None => self.error_page(StatusCode::NOT_FOUND, None, method).await,
            },
        };
        Served::Response(rules.with_headers(request, response))
    }

    /// What would replace the handler's 404. A script that calls the API must get that 404 and no page.
    fn page(&self, request: &Parts, action: Option<Action>) -> Option<PageRequest> {
        let is_page = match &action {
            Some(action) => self
                .index
                .resolve(&action.to)
                .is_none_or(|target| target.file().name.ends_with(".html")),
            None if self.index.fallback.is_some() => true,
            None => return None,
        };
        (!is_page || accepts_html(&request.headers))
            .then(|| PageRequest(Box::new((request.clone(), action))))
    }

    /// The response to a request for a page that neither the site nor the handler has.
    pub(crate) async fn fallback(&self, request: PageRequest) -> Option<Response<Body>> {
        let (request, action) = &*request.0;
        let response = match action {
            Some(action) => self.rewrite(request, action).await,
            None => {
                self.respond(
                    self.index.fallback.as_ref()?,
                    &request.method,
                    &request.headers,
                )
                .await
            }
        };
        let mut response = self.index.rules.with_headers(request, response);
        let accept = HeaderValue::from_static("accept");
        response.headers_mut().append(header::VARY, accept);
        Some(response)
    }

    /// Never calls the handler, which would act before the gateway could check the new path.
    async fn rewrite(&self, request: &Parts, action: &Action) -> Response<Body> {
        let (file, method) = (
            self.index.resolve(&action.to).map(Target::file),
            &request.method,
        );
        let path = file.map(|file| format!("/{}", names::encode(&file.name)));
        let path = path.as_ref().unwrap_or(&action.to);
        let response = match (action.status, file) {
            (StatusCode::OK, Some(file)) => {
                match self.index.rules.denial(request, path, &file.name) {
                    Some(status) => self.error_page(status, None, method).await,
                    None => self.respond(file, method, &request.headers).await,
                }
            }
            (StatusCode::OK, None) => self.error_page(StatusCode::NOT_FOUND, None, method).await,
            (status, page) => self.error_page(status, page, method).await,
        };
        rules::mark_rewritten(request, path, response)
    }

    async fn error_page(
        &self,
        status: StatusCode,
        page: Option<&Arc<Entry>>,
        method: &Method,
    ) -> Response<Body> {
        let Some(page) = page.or_else(|| self.index.not_found_page()) else {
            return plain(status, "the site has no such file");
        };
        let mut response = self.respond(page, method, &HeaderMap::new()).await;
        if response.status().is_success() {
            *response.status_mut() = status;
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
                None => Some(empty()),
            };
            let Some(body) = body else {
                return Ok(too_many_downloads());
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

/// Lets the gateway apply the protections of the file's other paths.
fn mark_aliased(path: &str, file: &Entry, mut response: Response<Body>) -> Response<Body> {
    if names::aliases(&file.name).nth(1).is_some() {
        let asked = percent_decode_str(path).count().saturating_sub(1);
        let suffix = match file.name.get(asked..) {
            Some("index.html") => "index.html",
            Some(".html") => ".html",
            _ => "",
        };
        response
            .headers_mut()
            .insert(&names::SUFFIX, HeaderValue::from_static(suffix));
    }
    response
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

fn too_many_downloads() -> Response<Body> {
    let why = "the namespace has too many downloads on this node";
    let mut response = plain(StatusCode::SERVICE_UNAVAILABLE, why);
    response.headers_mut().insert(header::RETRY_AFTER, 1.into());
    response
}

/// The location is relative, so that it stays on the host and below a prefix that a gateway removes.
fn add_slash(uri: &http::Uri) -> Response<Body> {
    let last = uri.path().rsplit('/').next().unwrap_or_default();
    let query = uri.query().map(|query| format!("?{query}"));
    let location = format!("./{last}/{}", query.unwrap_or_default());
    redirect(StatusCode::TEMPORARY_REDIRECT, location)
}

fn redirect(status: StatusCode, location: String) -> Response<Body> {
    let mut response = Response::new(empty());
    *response.status_mut() = status;
    if let Ok(location) = location.try_into() {
        response.headers_mut().insert(header::LOCATION, location);
    }
    response
}
