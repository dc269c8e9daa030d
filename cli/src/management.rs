//! What the routes behind `euston certificate` and `euston encryption` share: access control, error responses, and
//! requests from one machine to another.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use axum::Json;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use euston_apiserver::MASTERS;
use euston_tls::{HttpsClient, PeerIdentity, SendError};
use http::{Method, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::output;

/// A server reports a few certificates or keys; `euston dev` has one more certificate per node.
const REPORT_BYTES_MAX: usize = 1 << 20;

/// How long a command that changes something waits for a machine that may be restarting.
pub(crate) const RESTART_WAIT: Duration = Duration::from_secs(10);
const RESTART_POLL: Duration = Duration::from_millis(100);

/// Middleware that admits only administrators and servers.
pub(crate) async fn only_masters(request: Request, next: Next) -> Response {
    let caller = request.extensions().get::<PeerIdentity>();
    if caller.is_some_and(|caller| caller.organizations.iter().any(|group| group == MASTERS)) {
        return next.run(request).await;
    }
    let why = format!(
        "managing certificates and keys requires a client certificate of the group {MASTERS}"
    );
    failure(StatusCode::FORBIDDEN, &why)
}

pub(crate) fn respond<T: serde::Serialize>(result: anyhow::Result<T>) -> Response {
    match result {
        Ok(value) => Json(value).into_response(),
        Err(error) => failure(StatusCode::INTERNAL_SERVER_ERROR, &output::sentence(&error)),
    }
}

pub(crate) fn failure(code: StatusCode, message: &str) -> Response {
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code.as_u16(), "message": message,
    });
    (code, Json(status)).into_response()
}

/// Repeats a [`query`] until `deadline` while its connection fails.
pub(crate) async fn until_connected<T, F: Future<Output = anyhow::Result<T>>>(
    deadline: Instant,
    query: impl Fn() -> F,
) -> anyhow::Result<T> {
    loop {
        match query().await {
            Err(error) if error.is::<SendError>() && Instant::now() < deadline => {}
            outcome => return outcome,
        }
        tokio::time::sleep(RESTART_POLL).await;
    }
}

/// Sends a request without a body to the machine at `url`. `None` if its version lacks the route.
pub(crate) async fn query<T: DeserializeOwned>(
    peers: &HttpsClient,
    method: Method,
    url: Option<String>,
    path: &str,
    limit: Duration,
) -> anyhow::Result<Option<T>> {
    let exchange = async {
        let url = url.context("it has no address yet")?;
        let request = http::Request::builder()
            .method(method)
            .uri(format!("{url}{path}"))
            .body(Empty::new().map_err(|e| match e {}).boxed_unsync())?;
        let (head, body) = peers.send(request).await?.into_parts();
        if head.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        let body = Limited::new(body, REPORT_BYTES_MAX).collect().await;
        let body = body.map_err(|e| anyhow::anyhow!(e))?.to_bytes();
        let text = String::from_utf8_lossy(&body);
        ensure!(head.status.is_success(), "{} {}", head.status, text.trim());
        Ok(Some(serde_json::from_slice(&body)?))
    };
    let outcome = tokio::time::timeout(limit, exchange).await;
    outcome.map_err(|_| anyhow::anyhow!("no response within {limit:?}"))?
}
