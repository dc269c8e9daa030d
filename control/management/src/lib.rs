//! What the routes behind the management commands share: access control, responses, and requests from one machine to
//! another.

// The interface is for this workspace, and is not covered by the compatibility promise.
#![doc(hidden)]

use std::convert::Infallible;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use bytes::Bytes;
use euston_apiserver::MASTERS;
use euston_machine::describe;
use euston_tls::{HttpsClient, PeerIdentity, SendError};
use futures::StreamExt;
use futures::future::BoxFuture;
use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::request::Parts;
use http::{Method, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tower::ServiceExt;

/// A server reports a few certificates or keys; `euston dev` has one more certificate per node.
const REPORT_BYTES_MAX: usize = 1 << 20;

/// How long a command that changes something waits for a machine that may be restarting.
pub const RESTART_WAIT: Duration = Duration::from_secs(10);
const RESTART_POLL: Duration = Duration::from_millis(100);

const REVIEWS: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
const REVIEW_BYTES_MAX: usize = 64 << 10;
/// Between the line breaks that keep a load balancer from closing the connection of a long operation.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// The body of the response to a long operation, after any number of line breaks.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Reply<T> {
    Done(T),
    Failed(String),
}

/// Has the Kubernetes API `api` review a request's resource attributes with the credentials of `caller`.
///
/// # Errors
/// The API's response if the caller is not authenticated.
pub async fn is_allowed(
    api: &Router,
    caller: &Parts,
    attributes: &Value,
) -> Result<bool, Response> {
    let review = json!({
        "apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
        "spec": {"resourceAttributes": attributes},
    });
    let request = Request::post(REVIEWS).header(CONTENT_TYPE, "application/json");
    let request = request.body(Body::from(review.to_string()));
    let mut request =
        request.map_err(|error| failure(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()))?;
    for (name, value) in &caller.headers {
        if [AUTHORIZATION, USER_AGENT].contains(name) || name.as_str().starts_with("impersonate-") {
            request.headers_mut().append(name, value.clone());
        }
    }
    if let Some(peer) = caller.extensions.get::<PeerIdentity>() {
        request.extensions_mut().insert(peer.clone());
    }
    let Ok(response) = api.clone().oneshot(request).await;
    if !response.status().is_success() {
        return Err(response);
    }
    let body = axum::body::to_bytes(response.into_body(), REVIEW_BYTES_MAX).await;
    let review: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
    Ok(review["status"]["allowed"] == true)
}

/// Runs an operation to its end, also if the client leaves, and streams its [`Reply`].
pub fn stream_reply<T: Serialize + Send + 'static>(
    operation: BoxFuture<'static, anyhow::Result<T>>,
) -> Response {
    let chunks = futures::stream::unfold(Some(tokio::spawn(operation)), |task| async move {
        let mut task = task?;
        let Ok(joined) = tokio::time::timeout(KEEP_ALIVE, &mut task).await else {
            return Some((Bytes::from_static(b"\n"), Some(task)));
        };
        let reply = match joined.unwrap_or_else(|panic| Err(panic.into())) {
            Ok(result) => Reply::Done(result),
            Err(error) => Reply::Failed(describe::sentence(&error)),
        };
        Some((serde_json::to_vec(&reply).unwrap_or_default().into(), None))
    });
    let body = Body::from_stream(chunks.map(Ok::<_, Infallible>));
    ([(CONTENT_TYPE, "application/json")], body).into_response()
}

/// Middleware that admits only administrators and servers.
pub async fn only_masters(request: Request, next: Next) -> Response {
    let caller = request.extensions().get::<PeerIdentity>();
    if caller.is_some_and(|caller| caller.organizations.iter().any(|group| group == MASTERS)) {
        return next.run(request).await;
    }
    let why = format!(
        "managing certificates and keys requires a client certificate of the group {MASTERS}"
    );
    failure(StatusCode::FORBIDDEN, &why)
}

pub fn respond<T: serde::Serialize>(result: anyhow::Result<T>) -> Response {
    match result {
        Ok(value) => Json(value).into_response(),
        Err(error) => failure(
            StatusCode::INTERNAL_SERVER_ERROR,
            &describe::sentence(&error),
        ),
    }
}

pub fn failure(code: StatusCode, message: &str) -> Response {
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code.as_u16(), "message": message,
    });
    (code, Json(status)).into_response()
}

/// Repeats a [`query`] until `deadline` while its connection fails.
pub async fn until_connected<T, F: Future<Output = anyhow::Result<T>>>(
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
pub async fn query<T: DeserializeOwned>(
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

/// Whether a request has a certificate with full rights: an administrator's or a server's.
pub fn may_everything(extensions: &http::Extensions) -> bool {
    let caller = extensions.get::<PeerIdentity>();
    caller.is_some_and(|caller| caller.organizations.iter().any(|o| o == MASTERS))
}
