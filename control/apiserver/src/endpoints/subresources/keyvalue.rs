//! `buckets/NAME/data`: what a bucket holds, to read and to write; and buckets that are deleted.
//!
//! Nodes POST a [`Call`] for their pods' guests: a few bytes of protobuf there and back. People have GET, PUT and DELETE with the
//! key as a parameter, which `kubectl get --raw` and its like can send:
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

/// Calls under way at a time, with at most 2 MiB each way. They are apart from other requests, so that busy guests do not keep
/// anybody from the API. More of them wait.
const CALLS_MAX: usize = 1_000;
/// For this long, and are then told to come back.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// A call altogether: longer than the store takes to give one up.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// The places of calls.
pub struct Calls(Semaphore);

impl Default for Calls {
    fn default() -> Self {
        Calls(Semaphore::new(CALLS_MAX))
    }
}

/// What a request wants back.
enum Form {
    /// An [`Answer`].
    Answer,
    /// The one value.
    Value(String),
    /// Keys as JSON.
    Keys,
    /// That it is done.
    Done,
}

/// Answers a request about what a bucket holds.
///
/// # Errors
/// 400 for what cannot be understood or breaks a bound; 404 for a key that is not there; 429 if too much is going on; those of
/// [`crate::storage::KeyValue::call`].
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
    // From a namespace that goes, keys may go too, and nothing comes into it.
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

/// DELETE of a bucket, or of all that are selected: they are emptied, and are there no more.
///
/// # Errors
/// 404 for a bucket that is not there; the store's.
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
