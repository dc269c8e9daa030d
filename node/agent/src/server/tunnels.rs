//! Requests and connections that other nodes send to pods and databases of this one, and the event dispatcher's link.

use super::{Api, MASTERS, NODES, refusal};
use crate::network::transport::OVERFLOW_QUERY;
use axum::body::Body as AxumBody;
use axum::extract::{Extension, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use euston_link::{Connection, accept};
use euston_network::sockets::LINK_PROTOCOL;
use euston_network::tunnel;
use euston_tls::PeerIdentity;
use http_body_util::BodyExt;
use tokio_util::task::TaskTracker;

type Peer = Option<Extension<PeerIdentity>>;

/// Serves one request that arrives over HTTP/2.
pub(super) async fn request(State(api): State<Api>, peer: Peer, request: Request) -> Response {
    if let Some(refusal) = refusal(peer.as_ref(), NODES) {
        return refusal;
    }
    let wire = request.map(|body| body.map_err(Into::into).boxed_unsync());
    let response = tunnel::serve(wire, |to, request| api.net.deliver(to, request)).await;
    response.map(AxumBody::new)
}

/// Accepts a link that multiplexes requests.
pub(super) async fn request_link(State(api): State<Api>, peer: Peer, request: Request) -> Response {
    let (net, shutdown) = (api.net.clone(), api.stops.request_links.clone());
    if let Some(refusal) = refusal(peer.as_ref(), NODES) {
        return refusal;
    }
    if shutdown.is_cancelled() {
        return (StatusCode::SERVICE_UNAVAILABLE, "the node is stopping\n").into_response();
    }
    let _runtime = (request.uri().query() == Some(OVERFLOW_QUERY)).then(|| api.overflow.enter());
    // Tracked, so that the agent exits only after the pods' last responses are sent.
    let serve = async move |wire: Box<Connection>| net.serve_tunnel(wire, shutdown).await;
    accept(request, tunnel::PROTOCOL, &api.manager.links, serve)
}

/// Accepts a link that multiplexes connections.
pub(super) async fn socket_link(State(api): State<Api>, peer: Peer, request: Request) -> Response {
    let (net, shutdown) = (api.net.clone(), api.stops.socket_links.clone());
    let serve = |wire: Box<Connection>| shutdown.run_until_cancelled_owned(net.serve_link(wire));
    refusal(peer.as_ref(), NODES)
        .unwrap_or_else(|| accept(request, LINK_PROTOCOL, &TaskTracker::new(), serve))
}

/// Accepts a link for calls to the databases that this node owns.
pub(super) async fn database_link(
    State(api): State<Api>,
    peer: Peer,
    request: Request,
) -> Response {
    let (databases, protocol) = (api.databases.clone(), euston_data_node::LINK_PROTOCOL);
    let serve = move |wire: Box<Connection>| databases.serve(wire);
    refusal(peer.as_ref(), NODES)
        .unwrap_or_else(|| accept(request, protocol, &TaskTracker::new(), serve))
}

/// Accepts the link of the leader's event dispatcher.
pub(super) async fn event_link(State(api): State<Api>, peer: Peer, request: Request) -> Response {
    let (events, stop) = (api.events.clone(), api.stops.event_link.clone());
    let serve = async move |wire: Box<Connection>| events.serve(wire, stop).await;
    // Tracked, so that the agent exits only after the last results are sent.
    let (protocol, tasks) = (euston_events::link::PROTOCOL, &api.manager.links);
    refusal(peer.as_ref(), MASTERS).unwrap_or_else(|| accept(request, protocol, tasks, serve))
}
