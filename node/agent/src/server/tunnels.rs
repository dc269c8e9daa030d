//! Requests and connections that other nodes send to pods and databases of this one, and the event dispatcher's link.

use super::{Api, MASTERS, NODES, refusal};
use axum::body::Body as AxumBody;
use axum::extract::{Extension, Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use euston_network::sockets::{LINK_PROTOCOL, Wire};
use euston_network::tunnel;
use euston_tls::PeerIdentity;
use http_body_util::BodyExt;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use std::time::Duration;

/// How long to wait for another node to complete an accepted upgrade.
const UPGRADE_WAIT: Duration = Duration::from_secs(10);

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
    let (response, upgrade) = accept(&peer, NODES, request, tunnel::PROTOCOL);
    if let Some(upgrade) = upgrade {
        if shutdown.is_cancelled() {
            return (StatusCode::SERVICE_UNAVAILABLE, "the node is stopping\n").into_response();
        }
        // Tracked, so that the agent exits only after the pods' last responses are sent.
        api.manager.links.spawn(async move {
            if let Some(wire) = upgraded(upgrade).await {
                net.serve_tunnel(wire, shutdown).await;
            }
        });
    }
    response
}

/// Accepts a link that multiplexes connections.
pub(super) async fn socket_link(State(api): State<Api>, peer: Peer, request: Request) -> Response {
    let (net, shutdown) = (api.net.clone(), api.stops.socket_links.clone());
    let (response, upgrade) = accept(&peer, NODES, request, LINK_PROTOCOL);
    if let Some(upgrade) = upgrade {
        tokio::spawn(shutdown.run_until_cancelled_owned(async move {
            if let Some(wire) = upgraded(upgrade).await {
                net.serve_link(wire).await;
            }
        }));
    }
    response
}

/// Accepts a link for calls to the databases that this node owns.
pub(super) async fn database_link(
    State(api): State<Api>,
    peer: Peer,
    request: Request,
) -> Response {
    let (response, upgrade) = accept(&peer, NODES, request, euston_data_node::LINK_PROTOCOL);
    if let Some(upgrade) = upgrade {
        let databases = api.databases.clone();
        tokio::spawn(async move {
            if let Some(wire) = upgraded(upgrade).await {
                databases.serve(Box::new(wire)).await;
            }
        });
    }
    response
}

/// Accepts the link of the leader's event dispatcher.
pub(super) async fn event_link(State(api): State<Api>, peer: Peer, request: Request) -> Response {
    let (response, upgrade) = accept(&peer, MASTERS, request, euston_events::link::PROTOCOL);
    if let Some(upgrade) = upgrade {
        let (events, stop) = (api.events.clone(), api.stops.event_link.clone());
        // Tracked, so that the agent exits only after the last results are sent.
        api.manager.links.spawn(async move {
            if let Some(wire) = upgraded(upgrade).await {
                events.serve(wire, stop).await;
            }
        });
    }
    response
}

/// The response to an upgrade request, and the upgrade if a member of `group` has asked for `protocol`.
fn accept(
    peer: &Peer,
    group: &str,
    mut request: Request,
    protocol: &'static str,
) -> (Response, Option<OnUpgrade>) {
    if let Some(refusal) = refusal(peer.as_ref(), group) {
        return (refusal, None);
    }
    let upgrade = request.extensions_mut().remove::<OnUpgrade>();
    let asked = request.headers().get(header::UPGRADE);
    if upgrade.is_none() || asked.is_none_or(|asked| asked != protocol) {
        let why = format!("this needs HTTP/1.1 and an upgrade to {protocol}\n");
        return ((StatusCode::UPGRADE_REQUIRED, why).into_response(), None);
    }
    let headers = [(header::CONNECTION, "upgrade"), (header::UPGRADE, protocol)];
    (
        (StatusCode::SWITCHING_PROTOCOLS, headers).into_response(),
        upgrade,
    )
}

async fn upgraded(upgrade: OnUpgrade) -> Option<Box<dyn Wire>> {
    match tokio::time::timeout(UPGRADE_WAIT, upgrade).await {
        Ok(Ok(upgraded)) => return Some(Box::new(TokioIo::new(upgraded))),
        Ok(Err(error)) => {
            tracing::debug!(%error, "the connection upgrade for a link from another node failed")
        }
        Err(_) => tracing::debug!("the connection upgrade for a link from another node timed out"),
    }
    None
}
