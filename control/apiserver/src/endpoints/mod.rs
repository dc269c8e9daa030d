//! HTTP: a request comes in, a verb of the registry is called, a response goes out.
//! A file per verb; none of them knows a kind.

mod agent;
mod aggregated;
mod apply;
mod binding;
mod body;
mod call;
mod connect;
mod delivery;
mod discovery;
mod documents;
mod dress;
mod eviction;
mod health;
mod images;
mod keys;
mod keyvalue;
mod list;
mod log;
mod metrics;
mod negotiate;
mod partial;
mod patch;
mod protobuf;
mod proxy;
mod published;
mod request;
mod respond;
mod review;
mod scale;
mod selection;
mod serve;
mod table;
mod token;
mod usage;
mod watch;
mod write;

use std::sync::Arc;
use std::time::SystemTime;

use axum::Router;
use axum::body::Body;
use axum::response::Response;
use euston_access::{Asked, User};
use euston_tls::HttpsClient;
use http::request::Parts;
use http::{Method, Request, StatusCode};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::access::Access;
use crate::aggregate::{Aggregated, Remote};
use crate::error::{ApiError, Result};
use crate::registry::Registry;
use delivery::Budget;
use dress::Dress;
use request::{Query, ResourcePath};
use serve::{READS_MAX, STREAMS_MAX, WRITES_MAX};
use usage::NodeFigures;

pub use discovery::GIT_VERSION;
pub use published::Published;

/// Metric families from outside the API server, in the Prometheus text format.
pub(crate) type MetricSources = Arc<parking_lot::Mutex<Vec<Box<dyn Fn() -> String + Send>>>>;

/// Everything that answers requests.
pub struct Api {
    registry: Arc<Registry>,
    access: Arc<Access>,
    published: Arc<Published>,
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
            published: Arc::new(Published::new(registry.table().clone(), aggregated.clone())),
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

    /// What is told of the kinds, for upkeep to trim.
    pub fn published(&self) -> &Arc<Published> {
        &self.published
    }

    /// The routes. Images are served beside it, on paths that roles name.
    pub fn router(self: Arc<Self>, images: Router) -> Router {
        let door = axum::middleware::from_fn_with_state(self.clone(), images::at_the_door);
        let images = images.layer(door);
        let api = self;
        images.fallback_service(tower::service_fn(move |request: Request<Body>| {
            let api = api.clone();
            async move { Ok::<_, std::convert::Infallible>(api.answer(request).await) }
        }))
    }

    async fn answer(&self, request: Request<Body>) -> Response {
        let encoding = negotiate::plain(request.headers());
        let dress = Dress::of(request.method(), request.uri(), request.headers());
        let response = match self.route(request).await {
            Ok(response) => response,
            Err(error) => respond::error(&error, encoding),
        };
        dress.on(response).await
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
            "/metrics" => return Ok(metrics::answer(self, self.started)),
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
        let edition = self.published.now();
        edition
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
        let edition = self.published.now();
        if known || edition.discovery.respond(path, &parts.headers).is_some() {
            read_only(path, &parts.method)
        } else {
            ApiError::no_such_path()
        }
    }

    /// Who asks, and whom they ask to be.
    fn who(&self, parts: &Parts) -> Result<Arc<User>> {
        let user = self.access.authenticate(parts)?;
        self.access.masquerade(user, &parts.headers)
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
