//! The HTTP layer: routes a request, calls the registry and encodes the response.
//!
//! ```text
//! filters        authentication, audit, priority and fairness
//! serve, call    authorization, concurrency limits and dispatch of resource requests
//! verbs          list, watch, create, update, patch, apply, delete
//! subresources   scale, binding, eviction, log, exec, proxy, token, bucket data
//! bucket_link    a node's link for batches
//! bucket_batch   a node's batches of bucket calls
//! config_changes the names of a node's changed ConfigMaps and Secrets
//! routes         the routes of other crates, behind the same filters
//! codec          content negotiation, request bodies and response formats
//! discovery      discovery and OpenAPI documents
//! ```
//!
//! The other modules each serve one family of paths. The verbs are generic over kinds.

mod aggregated;
mod audited;
mod bucket_batch;
mod bucket_link;
mod call;
mod codec;
mod config_changes;
mod discovery;
mod filters;
mod health;
mod images;
mod in_flight;
mod keys;
mod metrics;
mod request;
mod request_info;
pub mod routes;
mod serve;
mod stream_slots;
mod subresources;
pub(crate) mod usage;
mod verbs;
pub(crate) mod workload_logs;

use std::sync::Arc;
use std::time::SystemTime;

use axum::Router;
use axum::body::Body;
use axum::response::Response;
use euston_access::User;
use euston_model::error::{ApiError, Result};
use euston_tls::HttpsClient;
use http::request::Parts;
use http::{Method, Request, StatusCode};
use tokio_util::sync::CancellationToken;

use crate::access::Access;
use crate::aggregate::{Aggregated, Remote};
use crate::audit::AuditLog;
use crate::fairness::{Fairness, FlowControl};
use crate::registry::Registry;
use codec::delivery::Budget;
use codec::respond;
use discovery::documents;
use filters::Requester;
use in_flight::InFlight;
use request_info::RequestInfo;
use stream_slots::{StreamSlots, tenant};
use subresources::keyvalue;
use usage::NodeFigures;

pub use discovery::{DiscoveryCache, GIT_VERSION};

/// Metric families from outside the API server, in the Prometheus text format.
pub(crate) type MetricSources = Arc<parking_lot::Mutex<Vec<Box<dyn Fn() -> String + Send>>>>;

/// The configuration of the steps before a request's handler.
pub struct Filters {
    pub audit: Option<Arc<AuditLog>>,
    pub fairness: Option<Fairness>,
    pub limits: FlowControl,
}

/// The state shared by all request handlers.
pub struct Api {
    registry: Arc<Registry>,
    access: Arc<Access>,
    published: Arc<DiscoveryCache>,
    aggregated: Arc<Aggregated>,
    node_client: Option<HttpsClient>,
    figures: NodeFigures,
    audit: Option<Arc<AuditLog>>,
    fairness: Option<Fairness>,
    reads: InFlight,
    writes: InFlight,
    streams: StreamSlots,
    budget: Budget,
    bucket_slots: keyvalue::Slots,
    shutdown: CancellationToken,
    started: SystemTime,
    pub(crate) metric_sources: MetricSources,
}

impl Api {
    /// Creates the API for `registry` and the `aggregated` servers. `node_client` is used for
    /// requests to nodes.
    pub fn new(
        registry: Arc<Registry>,
        access: Arc<Access>,
        aggregated: Arc<Aggregated>,
        node_client: Option<HttpsClient>,
        filters: Filters,
        shutdown: CancellationToken,
    ) -> Arc<Self> {
        // With priority and fairness they bound only exempt requests, which a small configuration must not starve.
        let limits = match filters.fairness {
            Some(_) => FlowControl {
                reads_max: filters
                    .limits
                    .reads_max
                    .max(FlowControl::default().reads_max),
                writes_max: filters
                    .limits
                    .writes_max
                    .max(FlowControl::default().writes_max),
                ..filters.limits
            },
            None => filters.limits,
        };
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
            audit: filters.audit,
            fairness: filters.fairness,
            reads: InFlight::new(limits.reads_max),
            writes: InFlight::new(limits.writes_max),
            streams: StreamSlots::new(),
            budget: Budget::new(),
            bucket_slots: keyvalue::Slots::default(),
            shutdown,
            started: SystemTime::now(),
            metric_sources: MetricSources::default(),
        })
    }

    /// The discovery cache, which maintenance trims.
    pub fn published(&self) -> &Arc<DiscoveryCache> {
        &self.published
    }

    /// The router. It also serves the image registry, whose paths are authorized through RBAC.
    pub fn router(self: Arc<Self>, images: Router) -> Router {
        let guard = axum::middleware::from_fn_with_state(self.clone(), images::authorize);
        let images = images.layer(guard);
        let api = self;
        images.fallback_service(tower::service_fn(move |request: Request<Body>| {
            let api = api.clone();
            async move {
                let (parts, body) = request.into_parts();
                let response = match api.batch_sender(&parts).await {
                    Some(node) if parts.method == http::Method::GET => {
                        api.accept_link(&node, parts)
                    }
                    Some(node) => api.serve_batch(&node, &parts, body).await,
                    None => api.answer(parts, body).await,
                };
                Ok::<_, std::convert::Infallible>(response)
            }
        }))
    }

    async fn route(
        &self,
        requester: Requester<'_>,
        parts: &Parts,
        info: &RequestInfo,
        body: Body,
    ) -> Result<Response> {
        if let Some(target) = &info.target {
            return self.resource(requester, parts, target, info, body).await;
        }
        let (user, path, query) = (requester.user, parts.uri.path(), &info.query);
        // That stream authorizes each name, so nodes need no role for it.
        if !(info.is_config_changes && user.node().is_some()) {
            self.authorize(user, &info.asked(parts))?;
        }
        if info.is_config_changes {
            return Box::pin(self.config_changes(user, query)).await;
        }
        if let Some(workload) = &info.logs {
            let (client, query) = (self.node_client.as_ref(), parts.uri.query());
            let logs = workload_logs::get(&self.registry, client, workload, query.unwrap_or(""));
            let _entered = self.reads.enter(requester.needs_limit)?;
            return Box::pin(logs).await;
        }
        let described = path.strip_prefix("/openapi/v3").unwrap_or(path);
        if let Some(remote) = self.aggregated.at(described) {
            return self.pass_on(user, parts, &remote, body).await;
        }
        if let Some(change) = keys::Change::of(&parts.method, path) {
            let (tokens, storage) = (self.access.tokens(), self.registry.storage());
            return Box::pin(change.make(tokens, storage)).await;
        }
        if !matches!(parts.method, Method::GET | Method::HEAD) {
            return Err(self.unwritable(path, parts));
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
            return health::answer(path, query, &checks).ok_or_else(ApiError::no_such_path);
        }
        if path.starts_with("/openapi/") {
            let documents = &self.published.now().documents;
            return documents::respond(documents, path, &parts.headers, query).await;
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

    /// Proxies a request to an aggregated API server.
    async fn pass_on(
        &self,
        user: &User,
        parts: &Parts,
        to: &Remote,
        body: Body,
    ) -> Result<Response> {
        let pipe = self.pipe(self.streams.acquire(&tenant(user, None))?, parts);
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

    /// The error for a write to a non-resource path.
    fn unwritable(&self, path: &str, parts: &Parts) -> ApiError {
        let known = ["/metrics", "/version"].contains(&path) || health::PATHS.contains(&path);
        let snapshot = self.published.now();
        if known || snapshot.discovery.respond(path, &parts.headers).is_some() {
            read_only(path, &parts.method)
        } else {
            ApiError::no_such_path()
        }
    }

    /// Runs the health checks, which have Kubernetes' names.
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
