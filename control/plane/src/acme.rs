//! The route that tells clients whether the cluster obtains certificates for Ingresses.

use axum::extract::Request;
use axum::routing::get;
use axum::{Json, Router};
use euston_management::is_allowed;
use serde_json::json;

pub const PATH: &str = "/euston/v1/acme";

/// Responds to any authenticated user of the Kubernetes API `api`.
pub(crate) fn router(api: Router, is_configured: bool) -> Router {
    let respond = move |request: Request| async move {
        let (caller, _) = request.into_parts();
        // The review fails for an anonymous caller, whatever it asks.
        let anything = json!({"verb": "list", "resource": "events"});
        let review = is_allowed(&api, &caller, &anything).await;
        review.map(|_| Json(json!({"configured": is_configured})))
    };
    Router::new().route(PATH, get(respond))
}
