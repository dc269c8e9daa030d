//! A node's batches of bucket calls.
//!
//! The batch is authenticated once, and its reads share one barrier. Each call is authorized,
//! audited and counted like a POST to `buckets/NAME/data`. Priority and fairness is skipped, because
//! it gives a node's bucket calls neither a seat nor a CPU budget. For that reason only nodes have
//! this route.

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use euston_access::{Action, RequestAttributes, User};
use euston_api::keyvalue::{
    BATCH_CALLS_MAX, BATCH_MEDIA_TYPE, BATCH_PATH, BUCKETS, Batch, BatchCall, BatchResponse,
    CALL_BYTES_MAX, CallFailure, CallOutcome, CallResponse, CallResult, DATA, GROUP, VERSION,
};
use euston_api::names;
use euston_model::error::{ApiError, Result};
use euston_model::request_metrics::RequestLabels;
use http::request::Parts;
use http::{Method, StatusCode};
use prost::Message;
use tokio::time::{Instant, timeout_at};

use super::Api;
use super::codec::{body, respond};
use super::filters::error_response;
use super::subresources::keyvalue::{self, Admitted, CALL_TIMEOUT, timed_out};
use crate::audit;
use crate::resources::Resource;

/// The labels of a POST to `buckets/NAME/data`.
const LABELS: RequestLabels = RequestLabels {
    verb: "POST",
    subresource: DATA,
    scope: "resource",
};
/// Error messages can quote names from the request. Longer ones are cut.
const MESSAGE_BYTES_MAX: usize = 8 << 10;

impl Api {
    /// The node, if the request is a node's batch or opens its link.
    pub(super) async fn batch_sender(&self, parts: &Parts) -> Option<Arc<User>> {
        if !matches!(parts.method, Method::POST | Method::GET) || parts.uri.path() != BATCH_PATH {
            return None;
        }
        let user = self.access.authenticate(parts).await.ok()?;
        let effective = self.access.impersonate(user.clone(), &parts.headers).ok()?;
        (user.node().is_some() && Arc::ptr_eq(&user, &effective)).then_some(user)
    }

    pub(super) async fn serve_batch(&self, node: &User, parts: &Parts, body: Body) -> Response {
        let Some(row) = self.registry.resource(GROUP, VERSION, BUCKETS) else {
            return error_response(&ApiError::no_such_path(), parts);
        };
        let (resource, arrived) = (row.resource().asked_by(node), Instant::now());
        let count = |code| row.kind.metrics.add(LABELS, code, Some(arrived.elapsed()));
        let work = Box::pin(self.run_batch(node, parts, resource, body, count));
        work.await.unwrap_or_else(|error| {
            count(error.code);
            error_response(&error, parts)
        })
    }

    /// Passes each call's status code to `count`. An error means that no call was started.
    async fn run_batch(
        &self,
        node: &User,
        parts: &Parts,
        resource: Resource<'_>,
        body: Body,
        count: impl Fn(u16),
    ) -> Result<Response> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        let (body, _charge) = self.budget.charge(body);
        let batch = timeout_at(deadline, read(body)).await;
        let batch = batch.map_err(|_| timed_out())??;
        let mut namespaces: Vec<&str> = batch.calls.iter().map(|call| &*call.namespace).collect();
        namespaces.dedup();
        let _slot = self.bucket_slots.acquire(&namespaces).await?;

        // Queue all writes before waiting for any, so that they are committed together.
        let mut calls = Vec::with_capacity(batch.calls.len());
        for call in &batch.calls {
            let action = action(call);
            let log = self.audit.as_ref();
            let record = log.and_then(|log| log.record(parts, Some(node), &action, VERSION));
            let admit = async {
                self.authorize(node, &action)?;
                self.admit_call(resource, call)
            };
            calls.push((audit::scope(record.clone(), admit).await, record));
        }

        let mut reader = self.registry.storage().key_value().reader();
        let mut response = ResponseBuilder::default();
        for (admitted, record) in calls {
            let result = match admitted {
                Ok(call) => timeout_at(deadline, call.finish(&mut reader))
                    .await
                    .unwrap_or_else(|_| Err(timed_out())),
                Err(error) => Err(error),
            };
            let code = result.as_ref().map_or_else(|error| error.code, |_| 200);
            count(code);
            match (record, &result) {
                (Some(record), Err(error)) => record.set_error(error),
                (Some(record), Ok(_)) => record.set_response(code, false),
                (None, _) => {}
            }
            response.push(result);
        }
        Ok(response.finish())
    }

    fn admit_call<'a>(&self, resource: Resource<'_>, call: &'a BatchCall) -> Result<Admitted<'a>> {
        let (namespace, bucket) = (&call.namespace, &call.bucket);
        // Unlike a path segment, it could contain the separator of store keys.
        if let Some(problem) = names::dns1123_label(namespace).into_iter().next() {
            return Err(ApiError::bad_request(format!(
                "invalid namespace {namespace:?}: {problem}"
            )));
        }
        let verb = keyvalue::decode(call.call.clone())?;
        Admitted::new(&self.registry, resource, namespace, bucket, verb)
    }
}

async fn read(body: Body) -> Result<Batch> {
    let batch = Batch::decode(body::read(body).await?)
        .map_err(|e| ApiError::bad_request(format!("the body is not a valid batch: {e}")))?;
    if batch.calls.len() > BATCH_CALLS_MAX {
        return Err(ApiError::bad_request(format!(
            "{} calls in one batch, at most {BATCH_CALLS_MAX} are allowed",
            batch.calls.len()
        )));
    }
    Ok(batch)
}

/// The attributes of a POST to the call's bucket.
fn action(call: &BatchCall) -> RequestAttributes<'_> {
    RequestAttributes::Resource(Action {
        verb: "create",
        group: GROUP,
        resource: BUCKETS,
        subresource: DATA,
        namespace: &call.namespace,
        name: &call.bucket,
        ..Action::default()
    })
}

/// Collects results, and limits their size.
#[derive(Default)]
struct ResponseBuilder {
    response: BatchResponse,
    /// The size of the keys and values in the included answers.
    bytes: usize,
    unavailable: bool,
}

impl ResponseBuilder {
    fn push(&mut self, result: Result<CallResponse>) {
        let outcome = match result {
            // Only reads and failed swaps return keys or values, so an applied write is never omitted.
            Ok(answer) if answer.found.is_empty() && answer.keys.is_empty() => {
                CallOutcome::Response(answer)
            }
            Ok(answer) => match self.bytes + answer.encoded_len() {
                bytes if bytes > CALL_BYTES_MAX && self.bytes > 0 => CallOutcome::Omitted(()),
                bytes => {
                    self.bytes = bytes;
                    CallOutcome::Response(answer)
                }
            },
            Err(ApiError {
                code, mut message, ..
            }) => {
                self.unavailable |= code == StatusCode::SERVICE_UNAVAILABLE.as_u16();
                message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
                let code = code.into();
                CallOutcome::Failure(CallFailure { code, message })
            }
        };
        let outcome = Some(outcome);
        self.response.results.push(CallResult { outcome });
    }

    fn finish(self) -> Response {
        let status = match self.unavailable {
            true => StatusCode::SERVICE_UNAVAILABLE,
            false => StatusCode::OK,
        };
        respond::typed(status, BATCH_MEDIA_TYPE, self.response.encode_to_vec())
    }
}
