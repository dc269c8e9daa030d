//! `buckets/NAME/data`, which reads and writes a bucket's contents, and the deletion of buckets.
//!
//! Nodes POST a protobuf [`Call`] for their pods' guests. Users can send GET, PUT and DELETE with
//! the key as a parameter, for example with `kubectl get --raw`:
//!
//! ```text
//! GET    .../buckets/NAME/data?key=K             the value as it is
//! GET    .../buckets/NAME/data?prefix=P&after=K  {"keys": [...], "more": false}
//! PUT    .../buckets/NAME/data?key=K             the body becomes the value
//! DELETE .../buckets/NAME/data?key=K
//! ```

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use euston_api::keyvalue::{
    Answer, BUCKETS, Call, Delete, GROUP, Get, List, MEDIA_TYPE, Pair, Set, Verb,
};
use euston_api::names;
use euston_model::error::{ApiError, Result};
use http::{HeaderMap, StatusCode};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Status, StatusDetails};
use prost::Message;
use serde_json::json;
use tokio::sync::Semaphore;

use crate::endpoints::codec::{body, respond};
use crate::endpoints::request::Query;
use crate::endpoints::verbs::selection::Selection;
use crate::endpoints::verbs::write;
use crate::registry::Registry;
use crate::resources::{Resource, name_of, namespace_of};
use crate::storage::{Entry, ObjectKey};

/// Maximum concurrent calls, each with up to 2 MiB in either direction. The limit is separate from
/// that of other requests, so that busy guests cannot starve the API. Further calls wait.
const CALLS_MAX: usize = 1_000;
/// How long a call waits for a slot before it gets 429.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The timeout of a whole call. It is longer than the store's own timeout.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// The slots for concurrent calls.
pub struct Calls(Semaphore);

impl Default for Calls {
    fn default() -> Self {
        Calls(Semaphore::new(CALLS_MAX))
    }
}

/// The form of the response.
enum Form {
    /// An [`Answer`].
    Answer,
    /// The value of one key.
    Value(String),
    /// Keys as JSON.
    Keys,
    /// An acknowledgement only.
    Done,
}

/// Handles a request for a bucket's data.
///
/// # Errors
/// 400 for an invalid request or an exceeded limit; 404 for a missing key; 429 if too many calls
/// are in flight; those of [`crate::storage::KeyValue::call`].
pub async fn answer(
    registry: &Registry,
    calls: &Calls,
    resource: Resource<'_>,
    key: &ObjectKey,
    (method, query): (&http::Method, &Query),
    body: Body,
) -> Result<Response> {
    let busy = || {
        ApiError::too_many_requests(
            "too many bucket requests are in flight, please try again later",
        )
    };
    let place = tokio::time::timeout(WAIT_MAX, calls.0.acquire()).await;
    let _place = place.map_err(|_| busy())?.map_err(|_| busy())?;
    let work = async {
        let (verb, form) = read(method, query, body).await?;
        verb.check().map_err(ApiError::bad_request)?;
        let answer = call(registry, resource, key, verb).await?;
        respond(resource, key, form, answer)
    };
    match tokio::time::timeout(CALL_TIMEOUT, work).await {
        Ok(answer) => answer,
        Err(_) => Err(ApiError::timeout(format!(
            "no response within {CALL_TIMEOUT:?}; whether a write happened is unknown"
        ))),
    }
}

async fn read(method: &http::Method, query: &Query, body: Body) -> Result<(Verb, Form)> {
    let text = |name: &str| query.get(name).unwrap_or_default().to_owned();
    let key = text("key");
    let one = || vec![key.clone()];
    Ok(match method.as_str() {
        "POST" => {
            let call = Call::decode(body::read(body).await?);
            let call = call.map_err(|e| {
                ApiError::bad_request(format!("the body is not a valid bucket request: {e}"))
            })?;
            let verb = call.verb.ok_or_else(|| {
                ApiError::bad_request(
                    "unknown bucket operation: the client may be newer than this server",
                )
            })?;
            (verb, Form::Answer)
        }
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
            (Verb::List(list), Form::Keys)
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

async fn call(
    registry: &Registry,
    resource: Resource<'_>,
    key: &ObjectKey,
    verb: Verb,
) -> Result<Answer> {
    let (namespace, bucket) = (namespace_of(key).unwrap_or_default(), name_of(key));
    if let Some(problem) = names::dns1123_subdomain(bucket).into_iter().next() {
        return Err(ApiError::bad_request(format!(
            "invalid bucket name {bucket:?}: {problem}"
        )));
    }
    let admission = registry.admission();
    let meta = ObjectMeta {
        name: Some(bucket.to_owned()),
        namespace: Some(namespace.to_owned()),
        ..ObjectMeta::default()
    };
    // A terminating namespace allows reads and deletions, but no new data.
    if !verb.reads() && !matches!(verb, Verb::Delete(_)) {
        admission.namespace(resource, &meta)?;
    }
    let guard = admission.namespace_key(namespace);
    let limits = admission.limits_of_buckets(namespace);
    let buckets = registry.storage().key_value();
    buckets.call(namespace, bucket, verb, limits, guard).await
}

fn respond(
    resource: Resource<'_>,
    bucket: &ObjectKey,
    form: Form,
    mut answer: Answer,
) -> Result<Response> {
    match form {
        Form::Answer => Ok(respond::typed(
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
        Form::Keys => {
            let keys = json!({ "keys": answer.keys, "more": answer.more });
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
