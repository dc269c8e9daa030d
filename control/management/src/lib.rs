//! What the routes behind the management commands share: responses, and requests from one machine to another.

// The interface is for this workspace, and is not covered by the compatibility promise.
#![doc(hidden)]

use std::convert::Infallible;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use axum::Json;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use euston_apiserver::ApiError;
use euston_apiserver::routes::Caller;
use euston_machine::describe;
use euston_tls::{HttpsClient, SendError};
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use http::header::CONTENT_TYPE;
use http::{Method, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// A server reports a few certificates or keys; `euston dev` has one more certificate per node.
const REPORT_BYTES_MAX: usize = 1 << 20;

/// How long a command that changes something waits for a machine that may be restarting.
pub const RESTART_WAIT: Duration = Duration::from_secs(10);
const RESTART_POLL: Duration = Duration::from_millis(100);

/// Between the line breaks that keep a load balancer from closing the connection of a long operation.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// The body of the response to a long operation, after any number of line breaks.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Reply<T> {
    Done(T),
    Failed(String),
}

/// Runs an operation to its end, also if the client leaves, and streams its [`Reply`]. The audit event shows its result.
pub fn stream_reply<T: Serialize + Send + 'static>(
    caller: Caller,
    operation: BoxFuture<'static, anyhow::Result<T>>,
) -> Response {
    let operation = async move {
        let joined = tokio::spawn(operation).await;
        let result = joined.unwrap_or_else(|panic| Err(panic.into()));
        caller.report(result.is_ok());
        result
    };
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

/// As [`stream_reply`], but drops the operation if the client leaves.
///
/// The response to a short operation begins only with its result, because a stopping server waits for requests until their
/// response begins.
pub async fn interruptible_reply<T: Serialize + Send + 'static>(
    caller: Caller,
    operation: BoxFuture<'static, anyhow::Result<T>>,
) -> Response {
    let (client, has_left) = tokio::sync::oneshot::channel::<()>();
    let operation = async {
        tokio::select! {
            result = operation => result,
            _ = has_left => Err(anyhow::anyhow!("the client has left")),
        }
    };
    let (head, body) = stream_reply(caller, Box::pin(operation)).into_parts();
    let mut chunks = body.into_data_stream().inspect(move |_| {
        let _held = &client;
    });
    let first = futures::stream::iter(chunks.next().await);
    Response::from_parts(head, Body::from_stream(first.chain(chunks)))
}

/// Passes on another server's [`Reply`]. The audit event shows its result.
pub fn relay_reply(caller: Caller, response: Response) -> Response {
    const DONE: &[u8] = br#"{"done""#;
    let mut start = Vec::<u8>::new();
    let observe = move |chunk: &Bytes| {
        start.extend(
            chunk
                .trim_ascii_start()
                .iter()
                .take(DONE.len() - start.len()),
        );
        if start.len() == DONE.len() {
            caller.report(start == DONE);
        }
    };
    response.map(|body| Body::from_stream(body.into_data_stream().inspect_ok(observe)))
}

pub fn respond<T: serde::Serialize>(result: anyhow::Result<T>) -> Response {
    match result {
        Ok(value) => Json(value).into_response(),
        Err(error) => failure_or_unavailable(StatusCode::INTERNAL_SERVER_ERROR, &error),
    }
}

/// The response for an error: 503 if it was caused by an unavailable store, and otherwise `code`.
pub fn failure_or_unavailable(code: StatusCode, error: &anyhow::Error) -> Response {
    let unavailable = StatusCode::SERVICE_UNAVAILABLE;
    let is_unavailable = error.chain().any(|cause| match cause.downcast_ref() {
        Some(kube::Error::Api(status)) => unavailable == status.code,
        _ => matches!(cause.downcast_ref(), Some(ApiFailure(error)) if unavailable == error.code),
    });
    let code = if is_unavailable { unavailable } else { code };
    failure(code, &describe::sentence(error))
}

/// An error of the API server or its store, which is displayed without the API's reason code.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.message)]
struct ApiFailure(ApiError);

/// Converts an error of the API server or its store, so that a response can have its status code.
pub fn api_error(error: impl Into<ApiError>) -> anyhow::Error {
    ApiFailure(error.into()).into()
}

pub fn failure(code: StatusCode, message: &str) -> Response {
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code.as_u16(), "message": message,
    });
    (code, Json(status)).into_response()
}

/// The response for an error of the API server, such as a missing right.
pub fn api_failure(error: ApiError) -> Response {
    let code = StatusCode::from_u16(error.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (code, Json(error.status())).into_response()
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
