//! Spin's HTTP trigger: routes a request to a component.

use super::Components;
use crate::error::ConfigResult;
use bytes::Bytes;
use euston_network::plain;
use euston_sandbox::{Body, HandleError, full};
use euston_spin::{App, Handler, Match, Router, WELL_KNOWN_PREFIX, chained_component};
use http::header::{CONTENT_TYPE, HOST};
use http::{HeaderValue, Request, Response, StatusCode};
use std::net::SocketAddr;
use std::sync::OnceLock;

pub(crate) struct Dispatcher {
    router: Router,
    info: Bytes,
    /// Set after the start, because the components need the dispatcher to call each other.
    components: OnceLock<Components>,
}

impl Dispatcher {
    pub(crate) fn new(app: &App) -> ConfigResult<Self> {
        Ok(Self {
            router: Router::new(app)?,
            info: app.info().into(),
            components: OnceLock::new(),
        })
    }

    pub(crate) fn attach(&self, components: Components) {
        self.components.get_or_init(|| components);
    }

    /// Handles a request from the network.
    pub(crate) async fn handle(
        &self,
        request: Request<Body>,
    ) -> Result<Response<Body>, HandleError> {
        // Components take this host name as proof that the caller is another component.
        if chained_component(authority(&request)).is_some() {
            return Ok(not_found());
        }
        self.route(request, false).await
    }

    /// Handles a component's request to `ID.spin.internal`, or without an ID, to its own application.
    pub(crate) async fn handle_internal(
        &self,
        id: Option<&str>,
        request: Request<Body>,
    ) -> Result<Response<Body>, HandleError> {
        match id {
            Some(id) => {
                self.invoke(self.router.chained(id, request.uri().path()), request, true)
                    .await
            }
            None => self.route(request, true).await,
        }
    }

    async fn route(
        &self,
        request: Request<Body>,
        internal: bool,
    ) -> Result<Response<Body>, HandleError> {
        let path = request.uri().path();
        match path.strip_prefix(WELL_KNOWN_PREFIX) {
            None => {
                self.invoke(self.router.route(path), request, internal)
                    .await
            }
            Some("health") => Ok(Response::new(full(Bytes::from_static(b"OK")))),
            Some("info") => {
                let mut response = Response::new(full(self.info.clone()));
                response
                    .headers_mut()
                    .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
                Ok(response)
            }
            Some(_) => Ok(not_found()),
        }
    }

    async fn invoke(
        &self,
        route: Option<Match<'_>>,
        mut request: Request<Body>,
        internal: bool,
    ) -> Result<Response<Body>, HandleError> {
        let Some(route) = route else {
            return Ok(not_found());
        };
        let id = match route.handler {
            Handler::Component(id) => id,
            Handler::Static(fixed) => {
                let mut response = Response::new(full(fixed.body.clone()));
                *response.status_mut() = fixed.status;
                *response.headers_mut() = fixed.headers.clone();
                return Ok(response);
            }
        };
        let component = self
            .components
            .get()
            .and_then(|all| all.get(id))
            .ok_or(HandleError::Stopped)?;
        let uri = request.uri();
        let target = uri.path_and_query().map_or("/", |target| target.as_str());
        let url = format!(
            "{}://{}{target}",
            uri.scheme_str().unwrap_or("http"),
            authority(&request)
        );
        // Requests in the pod network have no source port.
        let client = euston_network::source_address(&request).map(|ip| SocketAddr::new(ip, 0));
        route.set_headers(request.headers_mut(), &url, client);
        match internal {
            true => component.handle_internal(request).await,
            false => component.handle(request).await,
        }
    }
}

fn authority(request: &Request<Body>) -> &str {
    let header = || request.headers().get(HOST)?.to_str().ok();
    request
        .uri()
        .authority()
        .map(|authority| authority.as_str())
        .or_else(header)
        .unwrap_or("localhost")
}

fn not_found() -> Response<Body> {
    plain(
        StatusCode::NOT_FOUND,
        "the application has no route for this request",
    )
}
