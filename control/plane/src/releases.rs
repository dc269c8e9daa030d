//! The route that tells `euston deploy` whether every server derives a release's Service and Ingress.

use axum::Json;
use axum::handler::Handler;
use euston_apiserver::routes::{Access, Route, Routes};
use http::Method;
use raft_store::Store;
use serde_json::json;

pub const PATH: &str = "/euston/v1/releases";
const SINCE_FEATURE_LEVEL: u32 = 8;

pub(crate) fn routes(store: Store) -> Routes {
    let route = Route::new(Method::GET, PATH, "release.status", Access::Authenticated);
    let respond = move || {
        let is_enabled = store.feature_level() >= SINCE_FEATURE_LEVEL;
        async move { Json(json!({"enabled": is_enabled})) }
    };
    Routes::default().mount(route, respond.with_state(()))
}
