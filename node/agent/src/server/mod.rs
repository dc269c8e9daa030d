//! The node's own API: container logs and streams for the API server, requests from pods of other
//! nodes.

mod certificates;
mod databases;
mod demand;
mod health;
mod metrics;
mod recent_logs;
mod remote;
mod schedules;
mod tunnels;
mod volumes;

use crate::config::AgentConfig;
use crate::logs::format::Stream;
use crate::logs::reader::{self, Query as LogQuery};
use crate::manager::Manager;
use crate::metrics::NodeMetrics;
use axum::Router;
use axum::body::Body as AxumBody;
use axum::extract::{Extension, Path, Query, Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use euston_events_node::Events;
use euston_network::sockets::LINK_PATH;
use euston_network::{PodNet, tunnel};
use euston_tls::PeerIdentity;
use futures::StreamExt;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use remote::Sessions;
use serde::Deserialize;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// The group that may read logs and reach into pods: the API server and administrators.
const MASTERS: &str = "system:masters";
/// The group that may send requests to pods: other agents.
const NODES: &str = "system:nodes";

/// The state of the handlers. One reference count, because each request clones it.
type Api = Arc<ApiState>;

struct ApiState {
    config: Arc<AgentConfig>,
    net: Arc<PodNet>,
    /// Serves the links of floods.
    overflow: Handle,
    manager: Manager,
    databases: euston_data_node::Manager,
    metrics: Arc<NodeMetrics>,
    sessions: Sessions,
    events: Arc<Events>,
    stops: Stops,
    shutdown: CancellationToken,
}

/// Each token ends one kind of connection to the node's API.
#[derive(Clone, Default)]
pub(crate) struct Stops {
    /// The listener, and the connections that are not links.
    pub(crate) api: CancellationToken,
    /// They finish their requests.
    pub(crate) request_links: CancellationToken,
    /// Their connections are cut.
    pub(crate) socket_links: CancellationToken,
    /// Pods can publish until then.
    pub(crate) event_link: CancellationToken,
}

/// To be served on the guests' threads. Only requests for pods and events stay there; the other handlers run on the caller's runtime.
pub(crate) fn router(
    config: Arc<AgentConfig>,
    (net, overflow): (Arc<PodNet>, Handle),
    manager: Manager,
    databases: euston_data_node::Manager,
    metrics: Arc<NodeMetrics>,
    (events, stops): (Arc<Events>, Stops),
    shutdown: CancellationToken,
) -> Router {
    Router::new()
        .route("/healthz", get(|| async { "ok" }))
        .route("/containerLogs/{namespace}/{pod}/{container}", get(logs))
        .route(LINK_PATH, get(tunnels::socket_link))
        .route(euston_data_node::LINK_PATH, get(tunnels::database_link))
        .route(euston_data::execute::ROUTE, post(databases::execute))
        .route(euston_runtime::schedule::RUN_PATH, post(schedules::run))
        .route("/stats/health", get(health::report))
        .merge(remote::routes())
        .merge(metrics::routes())
        .merge(recent_logs::routes())
        .merge(demand::routes())
        .merge(certificates::routes())
        .merge(volumes::routes())
        .route_layer(from_fn_with_state(Handle::current(), run_on))
        .route(
            tunnel::PATH,
            post(tunnels::request).get(tunnels::request_link),
        )
        .route(euston_events::link::PATH, get(tunnels::event_link))
        .with_state(Arc::new(ApiState {
            config,
            net,
            overflow,
            manager,
            databases,
            metrics,
            sessions: Sessions::default(),
            events,
            stops,
            shutdown,
        }))
}

async fn run_on(State(runtime): State<Handle>, request: Request, next: Next) -> Response {
    let handler = AbortOnDropHandle::new(runtime.spawn(next.run(request)));
    handler
        .await
        .unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
}

/// The error response for a caller outside `group`.
fn refusal(peer: Option<&Extension<PeerIdentity>>, group: &str) -> Option<Response> {
    match peer {
        Some(Extension(peer)) if peer.organizations.iter().any(|o| o == group) => None,
        Some(Extension(peer)) => {
            let why = format!("{} is not in the group {group}\n", peer.common_name);
            Some((StatusCode::FORBIDDEN, why).into_response())
        }
        None => {
            let why = "a client certificate is required\n";
            Some((StatusCode::UNAUTHORIZED, why).into_response())
        }
    }
}

/// The query of the kubelet's endpoint of the same name.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct LogParams {
    follow: Option<String>,
    previous: Option<String>,
    timestamps: Option<String>,
    since_seconds: Option<i64>,
    since_time: Option<Timestamp>,
    tail_lines: Option<u64>,
    limit_bytes: Option<u64>,
    stream: Option<String>,
}

fn flag(text: Option<&String>) -> bool {
    text.is_some_and(|text| matches!(text.as_str(), "" | "true" | "1"))
}

async fn logs(
    State(api): State<Api>,
    peer: Option<Extension<PeerIdentity>>,
    Path((namespace, pod, container)): Path<(String, String, String)>,
    Query(params): Query<LogParams>,
) -> Response {
    if let Some(refusal) = refusal(peer.as_ref(), MASTERS) {
        return refusal;
    }
    let location =
        match api
            .manager
            .log(&namespace, &pod, &container, flag(params.previous.as_ref()))
        {
            Ok(location) => location,
            Err(missing) => return missing.into_response(),
        };
    let since = params.since_time.or_else(|| {
        let seconds = SignedDuration::from_secs(params.since_seconds?);
        Timestamp::now().checked_sub(seconds).ok()
    });
    let query = LogQuery {
        follow: flag(params.follow.as_ref()),
        timestamps: flag(params.timestamps.as_ref()),
        tail_lines: params.tail_lines,
        since,
        limit_bytes: params.limit_bytes,
        only: match params.stream.as_deref() {
            Some("Stdout") => Some(Stream::Stdout),
            Some("Stderr") => Some(Stream::Stderr),
            _ => None,
        },
    };
    let live = location.live.map(|writer| writer.log().clone());
    let blocks = reader::stream(location.dir, location.restart, live, query);
    let stream = futures::stream::unfold(blocks, |mut blocks| async move {
        blocks.recv().await.map(|block| (block, blocks))
    });
    let ended = end_with(stream, api.shutdown.clone());
    Response::builder()
        .header("content-type", "text/plain; charset=utf-8")
        .body(AxumBody::from_stream(ended))
        .unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
}

/// A follower must not keep the agent from shutting down.
fn end_with<S: futures::Stream>(
    stream: S,
    shutdown: CancellationToken,
) -> impl futures::Stream<Item = S::Item> {
    stream.take_until(shutdown.cancelled_owned())
}
