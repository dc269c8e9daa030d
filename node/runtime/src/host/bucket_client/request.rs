//! The two HTTP requests, for one call and for a batch, and the meaning of their failures.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use euston_api::keyvalue::{
    BATCH_MEDIA_TYPE, BATCH_PATH, Batch, BatchCall, BatchResponse, CallOutcome, CallResponse,
    CallResult, MEDIA_TYPE, path,
};
use euston_client::errors;
use http::header::CONTENT_TYPE;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use kube::client::Body;
use prost::Message;
use serde::Deserialize;

/// The timeout of a call, including retries. It is longer than the server's.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(25);
/// The largest response: the server's limit plus overhead.
pub(super) const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// How an attempt failed.
#[derive(Clone)]
pub(super) enum Failure {
    /// The server was overloaded and did not start the call.
    Overloaded(String),
    /// No server has received the call.
    Unsent(String),
    /// The call may have been applied.
    Unknown(String),
    /// The call was rejected, and a retry would be too.
    Rejected(String),
}

/// The result of a batched call. `None` if it changed nothing and needs a request of its own.
pub(super) type BatchedResult = Option<Result<CallResponse, Failure>>;

/// The part of the API server's error `Status` that is needed.
#[derive(Default, Deserialize)]
struct Status {
    #[serde(default)]
    message: String,
}

impl Failure {
    fn of_code(code: u32, message: String) -> Self {
        let why = match message.is_empty() {
            true => format!("the API server responded with the status {code}"),
            false => message,
        };
        match code {
            429 => Self::Overloaded(why),
            400..500 => Self::Rejected(why),
            _ => Self::Unknown(why),
        }
    }

    fn of_response(response: &Response<Bytes>) -> Self {
        let status: Status = serde_json::from_slice(response.body()).unwrap_or_default();
        Self::of_code(response.status().as_u16().into(), status.message)
    }

    fn invalid_response(why: impl Display) -> Self {
        Self::Unknown(format!("the API server's response is invalid: {why}"))
    }
}

pub(super) fn timeout_message() -> String {
    format!("the cluster's store did not respond within {CALL_TIMEOUT:?}")
}

/// Sends a call to its bucket's path, which servers of every release have.
pub(super) async fn send_one(
    client: &kube::Client,
    call: &BatchCall,
) -> Result<CallResponse, Failure> {
    let path = path(&call.namespace, &call.bucket);
    let response = post(client, &path, MEDIA_TYPE, call.call.clone()).await?;
    if response.status() != StatusCode::OK {
        return Err(Failure::of_response(&response));
    }
    CallResponse::decode(response.into_body()).map_err(Failure::invalid_response)
}

/// Sends a batch, and returns one result per call. An error applies to all calls.
pub(super) async fn send_batch(
    client: &kube::Client,
    batch: Batch,
) -> Result<Vec<BatchedResult>, Failure> {
    let body = batch.encode_to_vec().into();
    let response = post(client, BATCH_PATH, BATCH_MEDIA_TYPE, body);
    let response = tokio::time::timeout(CALL_TIMEOUT, response).await;
    let response = response.map_err(|_| Failure::Unknown(timeout_message()))??;
    // A response with results can also have the status 503.
    let media_type = response.headers().get(CONTENT_TYPE);
    if media_type.is_none_or(|media_type| media_type != BATCH_MEDIA_TYPE) {
        return Err(Failure::of_response(&response));
    }
    results(&batch, response.into_body())
}

/// Decodes the response to a batch.
pub(super) fn results(batch: &Batch, response: Bytes) -> Result<Vec<BatchedResult>, Failure> {
    let response = BatchResponse::decode(response);
    let results = response.map_err(Failure::invalid_response)?.results;
    if results.len() != batch.calls.len() {
        let why = format!("{} results for {} calls", results.len(), batch.calls.len());
        return Err(Failure::invalid_response(why));
    }
    Ok(results.into_iter().map(interpret).collect())
}

fn interpret(result: CallResult) -> BatchedResult {
    match result.outcome {
        Some(CallOutcome::Response(answer)) => Some(Ok(answer)),
        Some(CallOutcome::Failure(error)) => Some(Err(Failure::of_code(error.code, error.message))),
        Some(CallOutcome::Omitted(())) => None,
        None => Some(Err(Failure::invalid_response("unknown outcome"))),
    }
}

async fn post(
    client: &kube::Client,
    path: &str,
    media_type: &'static str,
    body: Bytes,
) -> Result<Response<Bytes>, Failure> {
    let request = Request::post(path)
        .header(CONTENT_TYPE, http::HeaderValue::from_static(media_type))
        .body(Body::from(body))
        .map_err(|e| Failure::Rejected(format!("cannot build the request for the bucket: {e}")))?;
    let response = client.send(request).await;
    let response = response.map_err(|error| {
        let why = format!("the API server cannot be reached: {error}");
        match errors::is_unsent(&error) {
            true => Failure::Unsent(why),
            false => Failure::Unknown(why),
        }
    })?;
    let (parts, body) = response.into_parts();
    let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
    let body = body
        .map_err(|e| Failure::Unknown(format!("the API server's response was interrupted: {e}")))?;
    Ok(Response::from_parts(parts, body.to_bytes()))
}
