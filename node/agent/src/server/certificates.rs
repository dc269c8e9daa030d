//! The node's certificate and trust bundle, for `euston certificate`.

use axum::Router;
use axum::extract::{Extension, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use euston_tls::{PeerIdentity, Renewable, Trust, expiry_metrics};
use serde_json::json;

use super::{Api, MASTERS, refusal};
use crate::config::AgentConfig;

type Peer = Option<Extension<PeerIdentity>>;

/// Each route reports the present state. The two `POST` routes also wake the renewal task, without waiting for it.
pub(super) fn routes() -> Router<Api> {
    let route = |force: Option<bool>| {
        move |State(api): State<Api>, peer: Peer| std::future::ready(report(&api, &peer, force))
    };
    Router::new()
        .route("/euston/v1/certificates/local", get(route(None)))
        .route(
            "/euston/v1/certificates/local/sync",
            post(route(Some(false))),
        )
        .route(
            "/euston/v1/certificates/local/rotate",
            post(route(Some(true))),
        )
}

pub(super) fn current(config: &AgentConfig) -> euston_tls::Identity {
    let own = Renewable::find(&config.identity);
    own.map_or_else(|| config.identity.clone(), |own| own.current())
}

/// The expiry metric of the node's certificate and of the CAs.
pub(super) fn metrics(config: &AgentConfig) -> String {
    expiry_metrics(
        &[("node".to_owned(), current(config).cert_pem)],
        &Trust::latest(&config.ca_pem),
    )
}

fn report(api: &Api, peer: &Peer, force: Option<bool>) -> Response {
    if let Some(refusal) = refusal(peer.as_ref(), MASTERS) {
        return refusal;
    }
    let Some(own) = Renewable::find(&api.config.identity) else {
        let why = "this node's certificate is fixed\n";
        return (StatusCode::NOT_IMPLEMENTED, why).into_response();
    };
    let report =
        json!({"certificates": {"node": own.current().cert_pem}, "trust": own.trust().pem()});
    if let Some(force) = force {
        own.request_check(force);
    }
    (
        [(header::CONTENT_TYPE, "application/json")],
        report.to_string(),
    )
        .into_response()
}
