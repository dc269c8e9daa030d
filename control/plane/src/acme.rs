//! The route that tells clients whether the cluster obtains certificates for Ingresses.

use axum::Json;
use axum::handler::Handler;
use euston_apiserver::routes::{Access, Route, Routes};
use http::Method;
use serde_json::json;

pub const PATH: &str = "/euston/v1/acme";

pub(crate) fn routes(is_configured: bool) -> Routes {
    let route = Route::new(Method::GET, PATH, "acme.status", Access::Authenticated);
    let respond = move || async move { Json(json!({"configured": is_configured})) };
    Routes::default().mount(route, respond.with_state(()))
}
