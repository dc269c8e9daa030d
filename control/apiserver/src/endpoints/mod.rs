//! The HTTP layer: routes a request, calls the registry and encodes the response.
//!
//! ```text
//! serve, call    authorization, concurrency limits and dispatch of resource requests
//! verbs          list, watch, create, update, patch, apply, delete
//! subresources   scale, binding, eviction, log, exec, proxy, token, bucket data
//! codec          content negotiation, request bodies and response formats
//! discovery      discovery and OpenAPI documents
//! ```
//!
//! The other modules each serve one family of paths. The verbs are generic over kinds.

mod aggregated;
mod call;
mod codec;
mod discovery;
mod health;
mod images;
mod keys;
mod metrics;
mod request;
mod serve;
mod subresources;
mod usage;
mod verbs;

use std::sync::Arc;
use std::time::SystemTime;

use axum::Router;
use axum::body::Body;
use axum::response::Response;
use euston_access::{Asked, User};
use euston_model::error::{ApiError, Result};
use euston_tls::HttpsClient;
use http::request::Parts;
use http::{Method, Request, StatusCode};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::access::Access;
use crate::aggregate::{Aggregated, Remote};
use crate::registry::Registry;
use codec::delivery::Budget;
use codec::response_format::ResponseFormat;
use codec::{negotiate, respond};
use discovery::documents;
use request::{Query, ResourcePath};
use serve::{READS_MAX, STREAMS_MAX, WRITES_MAX};
use subresources::keyvalue;
use usage::NodeFigures;

pub use discovery::{DiscoveryCache, GIT_VERSION};

/// Metric families from outside the API server, in the Prometheus text format.
pub(crate) type MetricSources = Arc<parking_lot::Mutex<Vec<Box<dyn Fn() -> String + Send>>>>;

/// Everything that answers requests.
pub struct Api {
    registry: Arc<Registry>,
    access: Arc<Access>,
    published: Arc<DiscoveryCache>,
    aggregated: Arc<Aggregated>,
    node_client: Option<HttpsClient>,
    figures: NodeFigures,
    reads: Semaphore,
    writes: Semaphore,
    streams: Arc<Semaphore>,
    budget: Budget,
    bucket_calls: keyvalue::Calls,
    shutdown: CancellationToken,
    started: SystemTime,
    pub(crate) metric_sources: MetricSources,
}

impl Api {
    /// An API over `registry`, and what the `aggregated` servers of others add to it. `node_client` is what nodes are asked with.
    pub fn new(
        registry: Arc<Registry>,
        access: Arc<Access>,
        aggregated: Arc<Aggregated>,
        node_client: Option<HttpsClient>,
        shutdown: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Api {
            published: Arc::new(DiscoveryCache::new(
                registry.table().clone(),
                aggregated.clone(),
            )),
            aggregated,
            registry,
            access,
            node_client,
            figures: NodeFigures::default(),
            reads: Semaphore::new(READS_MAX),
            writes: Semaphore::new(WRITES_MAX),
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
            budget: Budget::new(),
            bucket_calls: keyvalue::Calls::default(),
            shutdown,
            started: SystemTime::now(),
            metric_sources: MetricSources::default(),
        })
    }

    /// What is told of the kinds, for maintenance to trim.
    pub fn published(&self) -> &Arc<DiscoveryCache> {
        &self.published
    }

    /// The routes. Images are served beside it, on paths that roles name.
    pub fn router(self: Arc<Self>, images: Router) -> Router {
        let guard = axum::middleware::from_fn_with_state(self.clone(), images::authorize);
        let images = images.layer(guard);
        let api = self;
        images.fallback_service(tower::service_fn(move |request: Request<Body>| {
            let api = api.clone();
            async move { Ok::<_, std::convert::Infallible>(api.answer(request).await) }
        }))
    }

    async fn answer(&self, request: Request<Body>) -> Response {
        let encoding = negotiate::plain(request.headers());
        let format = ResponseFormat::of(request.method(), request.uri(), request.headers());
        let response = match self.route(request).await {
            Ok(response) => response,
            Err(error) => respond::error(&error, encoding),
        };
        format.apply(response).await
    }

    async fn route(&self, request: Request<Body>) -> Result<Response> {
        let (parts, body) = request.into_parts();
        let user = self.who(&parts)?;
        let path = parts.uri.path();
        let query = Query::parse(parts.uri.query());
        if let Some(target) = ResourcePath::parse(path) {
            return self.resource(&user, &parts, target, query, body).await;
        }
        self.may_have(&user, &parts)?;
        let described = path.strip_prefix("/openapi/v3").unwrap_or(path);
        if let Some(remote) = self.aggregated.at(described) {
            return self.pass_on(&user, &parts, &remote, body).await;
        }
        if let Some(change) = keys::Change::of(&parts.method, path) {
            let (tokens, storage) = (self.access.tokens(), self.registry.storage());
            return Box::pin(change.make(tokens, storage)).await;
        }
        if !matches!(parts.method, Method::GET | Method::HEAD) {
            return Err(self.unwritable(path, &parts));
        }
        match path.trim_end_matches('/') {
            "/version" => return Ok(discovery::version()),
            "/metrics" => return metrics::respond(self),
            keys::PATH => {
                let keys = self.access.tokens().key_set().to_string();
                return Ok(respond::typed(
                    StatusCode::OK,
                    "application/jwk-set+json",
                    keys,
                ));
            }
            "/.well-known/openid-configuration" => {
                let document = self.access.tokens().discovery().to_string();
                return Ok(respond::json(StatusCode::OK, document));
            }
            _ => {}
        }
        if health::asked(path).is_some() {
            let checks = self.checks().await;
            return health::answer(path, &query, &checks).ok_or_else(ApiError::no_such_path);
        }
        if path.starts_with("/openapi/") {
            let documents = &self.published.now().documents;
            return documents::respond(documents, path, &parts.headers, &query).await;
        }
        if path == "/" {
            return Ok(self.published.now().discovery.index());
        }
        let snapshot = self.published.now();
        snapshot
            .discovery
            .respond(path, &parts.headers)
            .ok_or_else(ApiError::no_such_path)
    }

    /// Has an API server of others answer.
    async fn pass_on(
        &self,
        user: &User,
        parts: &Parts,
        to: &Remote,
        body: Body,
    ) -> Result<Response> {
        let pipe = self.pipe(parts)?;
        Box::pin(aggregated::pass(
            &self.aggregated,
            to,
            user,
            parts,
            body,
            pipe,
        ))
        .await
    }

    /// Why a path that is no resource cannot be written.
    fn unwritable(&self, path: &str, parts: &Parts) -> ApiError {
        let known = ["/metrics", "/version"].contains(&path) || health::PATHS.contains(&path);
        let snapshot = self.published.now();
        if known || snapshot.discovery.respond(path, &parts.headers).is_some() {
            read_only(path, &parts.method)
        } else {
            ApiError::no_such_path()
        }
    }

    /// Who asks, and whom they ask to be.
    fn who(&self, parts: &Parts) -> Result<Arc<User>> {
        let user = self.access.authenticate(parts)?;
        self.access.impersonate(user, &parts.headers)
    }

    /// Refuses a path that is no resource to those who may not.
    fn may_have(&self, user: &User, parts: &Parts) -> Result<()> {
        let verb = parts.method.as_str().to_ascii_lowercase();
        let asked = Asked::Path {
            verb: &verb,
            path: parts.uri.path(),
        };
        self.access.authorize(user, &asked)
    }

    /// How the parts of this server do, by Kubernetes' names for them.
    async fn checks(&self) -> [health::Check; 3] {
        let store = self.registry.storage().fresh().await;
        let ending = self.shutdown.is_cancelled();
        [
            ("ping", None),
            ("etcd", store.err().map(|error| format!("store: {error}"))),
            (
                "shutdown",
                ending.then(|| "this server is stopping".to_owned()),
            ),
        ]
        .map(|(name, trouble)| health::Check { name, trouble })
    }
}

/// 405 for a path that can only be read.
fn read_only(path: &str, method: &Method) -> ApiError {
    ApiError::method_not_allowed("", path, method.as_str()).allowing(&["GET", "HEAD"])
}
