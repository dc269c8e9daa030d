//! `buckets/NAME/data`, which reads and writes a bucket's contents, and the deletion of buckets.
//!
//! Nodes POST a protobuf [`Call`] here if it cannot travel in a batch (`bucket_batch`). Users can
//! send GET, PUT and DELETE with the key as a parameter, for example with `kubectl get --raw`:
//!
//! ```text
//! GET    .../buckets/NAME/data?key=K             the value as it is
//! GET    .../buckets/NAME/data?prefix=P&after=K  {"keys": [...], "more": false}, and "ttlSeconds" if the bucket has one
//! PUT    .../buckets/NAME/data?key=K             the body becomes the value
//! DELETE .../buckets/NAME/data?key=K
//! PUT    .../buckets/NAME/data?ttl=SECONDS       later writes expire after this time; 0 turns that off
//! ```

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use euston_api::keyvalue::{
    BUCKETS, Call, CallResponse, Delete, GROUP, Get, List, MEDIA_TYPE, Pair, Set, Verb,
};
use euston_api::names;
use euston_model::error::{ApiError, Result};
use euston_shares::{Permit, Pool, Tenant};
use http::{HeaderMap, StatusCode};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Status, StatusDetails};
use prost::Message;
use serde_json::json;

use crate::endpoints::codec::{body, respond};
use crate::endpoints::request::Query;
use crate::endpoints::verbs::selection::Selection;
use crate::endpoints::verbs::write;
use crate::registry::Registry;
use crate::resources::{Resource, name_of, namespace_of};
use crate::storage::{Entry, ObjectKey, PendingWrite, Reader};

/// Maximum concurrent requests, each with about 2 MiB at most in either direction. The limit is
/// separate from that of other requests, so that busy guests cannot starve the API. Further ones wait.
const REQUESTS_MAX: usize = 1_000;
/// How long a request waits for a slot before it gets 429.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The timeout of a whole call. It is longer than the store's own timeout.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// The slots for concurrent requests.
pub struct Slots(Pool);

impl Default for Slots {
    fn default() -> Self {
        Slots(Pool::new(REQUESTS_MAX))
    }
}

impl Slots {
    /// Waits for a slot. A batch for several namespaces counts for the one that holds least.
    ///
    /// # Errors
    /// 429 if none becomes free in time.
    pub async fn acquire(&self, namespaces: &[&str]) -> Result<Permit> {
        let tenants = namespaces.iter().map(|name| Tenant::namespace(*name));
        let tenant = tenants
            .min_by_key(|tenant| self.0.held(tenant))
            .unwrap_or(Tenant::CLUSTER);
        let slot = tokio::time::timeout(WAIT_MAX, self.0.acquire(&tenant, 1)).await;
        slot.map_err(|_| {
            ApiError::too_many_requests(
                "too many bucket requests are in flight, please try again later",
            )
        })
    }
}

/// The error for a call that exceeded [`CALL_TIMEOUT`].
pub fn timed_out() -> ApiError {
    ApiError::timeout(format!(
        "no response within {CALL_TIMEOUT:?}; whether a write happened is unknown"
    ))
}

/// The form of the response.
enum Form {
    /// An [`CallResponse`].
    CallResponse,
    /// The value of one key.
    Value(String),
    /// Keys as JSON, with the bucket's time to live.
    Keys(Option<u32>),
    /// An acknowledgement only.
    Done,
}

/// Handles a request for a bucket's data.
///
/// # Errors
/// 400 for an invalid request or an exceeded limit; 404 for a missing key; 429 if too many calls
/// are in flight; those of [`Admitted::finish`].
pub async fn answer(
    registry: &Registry,
    slots: &Slots,
    resource: Resource<'_>,
    key: &ObjectKey,
    (method, query): (&http::Method, &Query),
    body: Body,
) -> Result<Response> {
    let _slot = slots
        .acquire(&[namespace_of(key).unwrap_or_default()])
        .await?;
    let work = async {
        let (namespace, bucket) = (namespace_of(key).unwrap_or_default(), name_of(key));
        let buckets = registry.storage().key_value();
        if let Some(seconds) = ttl(method, query)? {
            check_name(bucket)?;
            check_namespace(registry, resource, namespace, bucket)?;
            let guard = registry.admission().namespace_key(namespace);
            buckets.set_ttl(namespace, bucket, seconds, &guard).await?;
            return done(bucket);
        }
        let (verb, mut form) = read(method, query, body).await?;
        let call = Admitted::new(registry, resource, namespace, bucket, verb)?;
        if let Form::Keys(ttl) = &mut form {
            *ttl = buckets.ttl(namespace, bucket).await?;
        }
        let mut reader = buckets.reader();
        respond(resource, key, form, call.finish(&mut reader).await?)
    };
    let result = tokio::time::timeout(CALL_TIMEOUT, work).await;
    result.map_err(|_| timed_out())?
}

/// Decodes a [`Call`].
///
/// # Errors
/// 400 if it is invalid or has an unknown operation.
pub fn decode(call: Bytes) -> Result<Verb> {
    let call = Call::decode(call).map_err(|e| {
        ApiError::bad_request(format!("the body is not a valid bucket request: {e}"))
    })?;
    call.verb.ok_or_else(|| {
        ApiError::bad_request("unknown bucket operation: the client may be newer than this server")
    })
}

/// The time to live that the request sets, if any.
fn ttl(method: &http::Method, query: &Query) -> Result<Option<u32>> {
    let Some(text) = query.get("ttl") else {
        return Ok(None);
    };
    if method != http::Method::PUT || query.get("key").is_some() {
        return Err(ApiError::bad_request(
            "ttl applies to a whole bucket: send it with PUT and without a key",
        ));
    }
    text.parse().map(Some).map_err(|_| {
        ApiError::bad_request(format!(
            "invalid ttl {text:?}: use 0 to {} seconds",
            u32::MAX
        ))
    })
}

fn check_name(bucket: &str) -> Result<()> {
    match names::dns1123_subdomain(bucket).into_iter().next() {
        Some(problem) => Err(ApiError::bad_request(format!(
            "invalid bucket name {bucket:?}: {problem}"
        ))),
        None => Ok(()),
    }
}

/// Checks that the namespace accepts new data.
fn check_namespace(
    registry: &Registry,
    resource: Resource<'_>,
    namespace: &str,
    bucket: &str,
) -> Result<()> {
    let meta = ObjectMeta {
        name: Some(bucket.to_owned()),
        namespace: Some(namespace.to_owned()),
        ..ObjectMeta::default()
    };
    registry.admission().namespace(resource, &meta).map(drop)
}

async fn read(method: &http::Method, query: &Query, body: Body) -> Result<(Verb, Form)> {
    let text = |name: &str| query.get(name).unwrap_or_default().to_owned();
    let key = text("key");
    let one = || vec![key.clone()];
    Ok(match method.as_str() {
        "POST" => (decode(body::read(body).await?)?, Form::CallResponse),
        "GET" | "HEAD" if key.is_empty() => {
            let list = List {
                after: query.get("after").map(str::to_owned),
                prefix: text("prefix"),
                limit: query
                    .number("limit")?
                    .unwrap_or(0)
                    .try_into()
                    .unwrap_or(u32::MAX),
            };
            (Verb::List(list), Form::Keys(None))
        }
        "GET" | "HEAD" => {
            let get = Get {
                keys: one(),
                without_values: false,
            };
            (Verb::Get(get), Form::Value(key))
        }
        _ if key.is_empty() => {
            return Err(ApiError::bad_request("the query parameter key is required"));
        }
        "PUT" => {
            let value = body::read(body).await?;
            let pairs = vec![Pair {
                key: key.clone(),
                value,
            }];
            (Verb::Set(Set { pairs }), Form::Done)
        }
        _ => (Verb::Delete(Delete { keys: one() }), Form::Done),
    })
}

/// A call that has passed validation and admission.
pub struct Admitted<'a> {
    namespace: &'a str,
    bucket: &'a str,
    operation: Operation,
}

enum Operation {
    Get(Get),
    List(List),
    Write(PendingWrite),
}

impl<'a> Admitted<'a> {
    /// Checks an authorized call, and queues it if it is a write.
    ///
    /// # Errors
    /// 400 for an invalid name or an exceeded limit; 403 or 404 if the namespace accepts no data.
    pub fn new(
        registry: &Registry,
        resource: Resource<'_>,
        namespace: &'a str,
        bucket: &'a str,
        verb: Verb,
    ) -> Result<Self> {
        verb.check().map_err(ApiError::bad_request)?;
        check_name(bucket)?;
        let operation = match verb {
            Verb::Get(get) => Operation::Get(get),
            Verb::List(list) => Operation::List(list),
            verb => {
                let admission = registry.admission();
                // A terminating namespace allows reads and deletions, but no new data.
                if !matches!(verb, Verb::Delete(_)) {
                    check_namespace(registry, resource, namespace, bucket)?;
                }
                let guard = admission.namespace_key(namespace);
                let limits = admission.limits_of_buckets(namespace);
                let buckets = registry.storage().key_value();
                Operation::Write(buckets.write(namespace, bucket, verb, limits, guard))
            }
        };
        Ok(Admitted {
            namespace,
            bucket,
            operation,
        })
    }

    /// Executes a read, or waits for a write.
    ///
    /// # Errors
    /// Those of [`Reader::get`] and [`PendingWrite::result`].
    pub async fn finish(self, reader: &mut Reader<'_>) -> Result<CallResponse> {
        match self.operation {
            Operation::Get(get) => reader.get(self.namespace, self.bucket, get).await,
            Operation::List(list) => reader.list(self.namespace, self.bucket, list).await,
            Operation::Write(write) => write.result().await,
        }
    }
}

fn respond(
    resource: Resource<'_>,
    bucket: &ObjectKey,
    form: Form,
    mut answer: CallResponse,
) -> Result<Response> {
    match form {
        Form::CallResponse => Ok(respond::typed(
            StatusCode::OK,
            MEDIA_TYPE,
            answer.encode_to_vec(),
        )),
        Form::Value(key) => match answer.found.pop() {
            Some(found) if found.version > 0 => Ok(respond::typed(
                StatusCode::OK,
                "application/octet-stream",
                found.value,
            )),
            _ => {
                let what = format!("{}/data", resource.kind.names.plural);
                Err(ApiError::not_found(GROUP, &what, &key))
            }
        },
        Form::Keys(ttl) => {
            let mut keys = json!({ "keys": answer.keys, "more": answer.more });
            if let Some(seconds) = ttl {
                keys["ttlSeconds"] = seconds.into();
            }
            Ok(respond::json(StatusCode::OK, keys.to_string()))
        }
        Form::Done => done(name_of(bucket)),
    }
}

fn done(bucket: &str) -> Result<Response> {
    let status = Status {
        status: Some("Success".to_owned()),
        details: Some(StatusDetails {
            name: Some(bucket.to_owned()).filter(|name| !name.is_empty()),
            group: Some(GROUP.to_owned()),
            kind: Some(BUCKETS.to_owned()),
            ..StatusDetails::default()
        }),
        ..Status::default()
    };
    let json = serde_json::to_vec(&status).map_err(ApiError::internal)?;
    Ok(respond::json(StatusCode::OK, json))
}

/// DELETE of one bucket or of all selected buckets. A bucket ceases to exist once it is emptied.
///
/// # Errors
/// 404 for a missing bucket; store errors.
pub async fn remove(
    registry: &Registry,
    resource: Resource<'_>,
    namespace: Option<&str>,
    name: Option<&str>,
    (headers, query): (&HeaderMap, &Query),
    body: Body,
) -> Result<Response> {
    let deletion = write::deletion(headers, query, body).await?;
    let selection = Selection::parse(resource.kind, namespace, query)?;
    let snapshot = resource.cache.snapshot();
    let within = selection.key_prefix();
    let found = selection.within(resource.kind, &snapshot, &within);
    let found: Vec<&Entry> = found
        .map(|entry| &**entry)
        .filter(|entry| name.is_none_or(|name| entry.name() == name))
        .collect();
    if let (Some(name), true) = (name, found.is_empty()) {
        return Err(resource.not_found(name));
    }
    if !deletion.dry_run {
        for entry in found {
            let guard = registry.admission().namespace_key(entry.namespace());
            let buckets = registry.storage().key_value();
            buckets
                .empty(entry.namespace(), entry.name(), &guard)
                .await?;
        }
    }
    done(name.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_namespace_leaves_slots_to_others() {
        let (slots, mut held) = (Slots::default(), Vec::new());
        while let Ok(slot) = slots.acquire(&["greedy"]).await {
            held.push(slot);
        }
        assert!(held.len() > REQUESTS_MAX / 2);
        assert!(slots.acquire(&["greedy", "quiet"]).await.is_ok());
    }
}
