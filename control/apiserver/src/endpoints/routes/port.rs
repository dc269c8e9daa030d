//! The route table, its metrics, and the listener.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use euston_model::error::ApiError;
use euston_model::request_metrics::{RequestLabels, RequestMetrics};
use euston_tls::{ClientAuth, Identity, ServeLimits, TlsError};
use futures::FutureExt;
use http::Method;
use prometheus::TextEncoder;
use prometheus::proto::MetricType;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::{Service, ServiceExt};

use super::chain::{Chain, Handler};
use super::route::{Access, Route};
use crate::endpoints::codec::negotiate::Encoding;
use crate::endpoints::codec::respond;
use crate::endpoints::metrics::{family, histogram, labelled};
use crate::endpoints::{Api, keys};

/// A route has one series, which takes its labels from the route.
const SERIES: RequestLabels = RequestLabels {
    verb: "",
    subresource: "",
    scope: "",
};

/// Routes with their handlers. The first that matches a request serves it.
#[derive(Default)]
#[must_use]
pub struct Routes(Vec<Mounted>);

struct Mounted {
    route: Route,
    /// `None` for a route of the API server itself.
    handler: Option<Box<Handler>>,
    metrics: RequestMetrics,
}

impl Routes {
    /// Adds a route. `service` is `handler.with_state(..)`, or a library's `Router`, of which only this route is exposed.
    pub fn mount<S>(mut self, route: Route, service: S) -> Self
    where
        S: Service<Request, Response = Response, Error = Infallible>
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send,
    {
        let handler = move |request| {
            service
                .clone()
                .oneshot(request)
                .map(|Ok(response)| response)
                .boxed()
        };
        self.0.push(Mounted {
            route,
            handler: Some(Box::new(handler)),
            metrics: RequestMetrics::default(),
        });
        self
    }

    /// Adds the routes of `other`.
    pub fn merge(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// The API server's own operations on other paths than resources. It authorizes and audits them, so they are only counted.
    fn built_in() -> Self {
        let logs = format!("{}/{{namespace}}/{{kind}}/{{name}}", euston_api::logs::PATH);
        let (images, key) = ("/v2/{*path}", format!("{}/{{name}}", keys::PATH));
        let routes = [
            (
                Method::POST,
                euston_api::keyvalue::BATCH_PATH,
                "bucket.batch",
            ),
            (Method::GET, euston_api::keyvalue::BATCH_PATH, "bucket.link"),
            (
                Method::GET,
                euston_api::config_changes::PATH,
                "config.changes",
            ),
            (Method::GET, &logs, "logs.read"),
            (Method::POST, keys::PATH, "signing-key.add"),
            (Method::DELETE, &key, "signing-key.remove"),
            (Method::GET, images, "image.pull"),
            (Method::POST, images, "image.push"),
            (Method::PATCH, images, "image.push"),
            (Method::PUT, images, "image.push"),
            (Method::DELETE, images, "image.delete"),
        ];
        let mounted = routes.map(|(method, path, action)| Mounted {
            route: Route::new(method, path, action, Access::CheckedByService),
            handler: None,
            metrics: RequestMetrics::default(),
        });
        Self(mounted.into())
    }

    /// Every route has a counter from the start, so the metrics list the table.
    fn metrics(&self) -> String {
        let (mut requests, mut durations) = (Vec::new(), Vec::new());
        for Mounted { route, metrics, .. } in &self.0 {
            let labels = [
                ("action", route.action),
                ("method", route.method.as_str()),
                ("route", &route.path),
            ];
            let series = metrics.read().pop();
            durations.extend(
                series
                    .as_ref()
                    .and_then(|series| histogram(&labels, series)),
            );
            let mut codes = series.map(|series| series.codes).unwrap_or_default();
            if codes.iter().all(|(code, _)| *code != 200) {
                codes.push((200, 0));
            }
            for (code, count) in codes {
                let mut metric = labelled(&[&labels[..], &[("code", &code.to_string())]].concat());
                metric.mut_counter().set_value(count as f64);
                requests.push(metric);
            }
        }
        let mut families = vec![
            family(
                "euston_route_requests_total",
                MetricType::COUNTER,
                "Responses of the routes beside the Kubernetes API.",
                requests,
            ),
            family(
                "euston_route_request_duration_seconds",
                MetricType::HISTOGRAM,
                "Time until the response of such a route begins.",
                durations,
            ),
        ];
        // The encoder fails only for a family without samples.
        families.retain(|family| !family.get_metric().is_empty());
        TextEncoder::new()
            .encode_to_string(&families)
            .unwrap_or_default()
    }
}

/// The API's port.
#[non_exhaustive]
pub struct Port {
    listener: TcpListener,
    ca_pem: String,
    identity: Identity,
    /// The limits on connections.
    pub limits: ServeLimits,
    /// Cancelling it closes the listener, and tells clients to send no further request.
    pub accepting: CancellationToken,
    /// The requests that have no response head yet.
    pub in_flight: TaskTracker,
}

impl Port {
    /// A port with the default limits. It presents `identity`, and accepts the client certificates that `ca_pem` issued.
    pub fn new(listener: TcpListener, ca_pem: &str, identity: Identity) -> Self {
        Self {
            listener,
            ca_pem: ca_pem.to_owned(),
            identity,
            limits: ServeLimits::default(),
            accepting: CancellationToken::new(),
            in_flight: TaskTracker::new(),
        }
    }
}

/// Serves a [`Port`] until it stops accepting.
pub type Serving = futures::future::BoxFuture<'static, Result<(), TlsError>>;

struct Dispatcher {
    api: Arc<Api>,
    /// The Kubernetes API and the image registry.
    kubernetes: Router,
    routes: Arc<Routes>,
}

impl Dispatcher {
    async fn dispatch(self: Arc<Self>, request: Request) -> Result<Response, Infallible> {
        let (method, path) = (request.method(), request.uri().path());
        let table = if path.starts_with("/api") {
            &[]
        } else {
            &self.routes.0[..]
        };
        let mut candidates = table.iter().filter(|one| one.route.serves(method));
        let Some((mounted, object)) =
            candidates.find_map(|one| Some((one, one.route.object(path)?)))
        else {
            let others = table
                .iter()
                .filter(|one| one.handler.is_some() && one.route.object(path).is_some());
            let allowed = Vec::from_iter(others.map(|one| one.route.method.as_str()));
            if allowed.is_empty() {
                return self.kubernetes.clone().oneshot(request).await;
            }
            let error = ApiError::method_not_allowed("", path, method.as_str());
            return Ok(respond::error(&error.allowing(&allowed), Encoding::Json));
        };
        let begun = Instant::now();
        let response = match mounted.handler.as_deref() {
            Some(handler) => {
                let chain = Chain {
                    api: &self.api,
                    route: &mounted.route,
                    handler,
                };
                Box::pin(chain.serve(object, request)).await
            }
            None => self.kubernetes.clone().oneshot(request).await?,
        };
        mounted
            .metrics
            .add(SERIES, response.status().as_u16(), Some(begun.elapsed()));
        Ok(response)
    }
}

/// Serves `routes` and the router `kubernetes` of `api`.
pub(crate) fn serve(
    api: Arc<Api>,
    kubernetes: Router,
    routes: Routes,
    port: Port,
) -> Result<Serving, TlsError> {
    let tls = euston_tls::server_config(&port.ca_pem, &port.identity, ClientAuth::Optional)?;
    let routes = Arc::new(routes.merge(Routes::built_in()));
    // Handlers hold clients of the API, so a strong reference would be a cycle.
    let measured = Arc::downgrade(&routes);
    let metrics = move || {
        measured
            .upgrade()
            .map(|routes| routes.metrics())
            .unwrap_or_default()
    };
    api.metric_sources.lock().push(Box::new(metrics));
    let (dispatcher, in_flight) = (
        Arc::new(Dispatcher {
            api,
            kubernetes,
            routes,
        }),
        port.in_flight,
    );
    let service = tower::service_fn(move |request| {
        in_flight.track_future(dispatcher.clone().dispatch(request))
    });
    let router = Router::new().fallback_service(service);
    Ok(Box::pin(euston_tls::serve(
        port.listener,
        tls,
        router,
        port.limits,
        port.accepting,
    )))
}
