//! Dispatches requests, and adds the security headers to every response.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use serde_json::json;

use crate::failure::Failure;
use crate::{Shared, delete, deploy, images, proxy};

const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// The media type and contents of an embedded file. These hold no data of the cluster and need no token.
fn asset(path: &str) -> Option<(&'static str, &'static str)> {
    Some(match path {
        "/" => ("text/html", include_str!("../web/index.html")),
        "/icon.svg" => ("image/svg+xml", include_str!("../web/icon.svg")),
        "/app.css" => ("text/css", include_str!("../web/dist/app.css")),
        "/app.js" => ("text/javascript", include_str!("../web/dist/app.js")),
        _ => return None,
    })
}

pub(crate) fn router(shared: Arc<Shared>) -> Router {
    let handler = |State(shared): State<Arc<Shared>>, request: Request| async move {
        (HEADERS, Box::pin(dispatch(&shared, request)).await)
    };
    Router::new().fallback(handler).with_state(shared)
}

async fn dispatch(shared: &Shared, request: Request) -> Result<Response, Failure> {
    let Shared { guard, cluster, .. } = shared;
    guard.check_origin(request.headers())?;
    let (method, uri) = (request.method().clone(), request.uri().clone());
    if let ("GET" | "HEAD", Some((media_type, contents))) = (method.as_str(), asset(uri.path())) {
        return Ok(([(CONTENT_TYPE, media_type)], contents).into_response());
    }
    guard.check_token(request.headers())?;
    let body = match (method.as_str(), uri.path()) {
        ("GET", "/dashboard/context") => {
            json!({"server": cluster.server, "namespace": cluster.client.default_namespace()})
        }
        ("GET", "/dashboard/images") => images::list(shared).await?,
        ("GET", "/dashboard/inspect") => {
            images::inspect(shared, uri.query().unwrap_or_default()).await?
        }
        ("POST", "/dashboard/deploy") => deploy::run(shared, request).await?,
        ("POST", "/dashboard/delete") => {
            delete::run(shared, uri.query().unwrap_or_default()).await?
        }
        _ => return proxy::forward(cluster, request).await,
    };
    Ok(Json(body).into_response())
}
