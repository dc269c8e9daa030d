//! `wasi:keyvalue`: buckets of the pod's namespace, accessed through the API server.
//!
//! The pod lists its buckets in [`ANNOTATION`]. Calls are small protobuf requests on the node's existing connection. A
//! failed read is retried, on another server if there is one. A write is retried only if the server reports that it did
//! not start, because it could otherwise be applied twice.

use async_trait::async_trait;
use bytes::Bytes;
use euston_api::keyvalue::{
    ANNOTATION, Answer, Call, DEFAULT_BUCKET, DEFAULT_BUCKET_ALIAS, Delete, Found, Get, Increment,
    List, MEDIA_TYPE, Pair, Set, Swap, Verb, declared, path,
};
use euston_api::names;
use euston_sandbox::{KeyValue, KeyValueError, LogLevel, Output, Swapped, Versioned};
use http::header::CONTENT_TYPE;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use k8s_openapi::api::core::v1::Pod;
use kube::client::Body;
use prost::Message;
use serde::Deserialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Concurrent calls of all guests of a node; further ones wait. The API server allows 1,000 streams
/// per connection, and the node's watches need some. At a few milliseconds each, this allows more
/// than 10,000 calls a second.
const CALLS_MAX: usize = 64;
/// The timeout of a call, including retries.
const CALL_TIMEOUT: Duration = Duration::from_secs(25);
/// Between two attempts.
const RETRY: Duration = Duration::from_millis(100);
/// The largest response: the server's limit plus overhead.
const ANSWER_BYTES_MAX: usize = 4 << 20;

/// The node's client for the API server's buckets.
pub(crate) struct Calls {
    client: kube::Client,
    places: Semaphore,
}

impl Calls {
    pub(crate) fn new(client: kube::Client) -> Arc<Self> {
        let places = Semaphore::new(CALLS_MAX);
        Arc::new(Self { client, places })
    }
}

/// The buckets that a pod declares.
pub(crate) fn of_pod(calls: &Arc<Calls>, pod: &Pod, output: Arc<dyn Output>) -> Arc<dyn KeyValue> {
    let annotations = pod.metadata.annotations.as_ref();
    let annotation = annotations.and_then(|all| all.get(ANNOTATION));
    Arc::new(Buckets {
        calls: calls.clone(),
        namespace: pod.metadata.namespace.clone().unwrap_or_default(),
        declared: declared(annotation.map(String::as_str))
            .map(str::to_owned)
            .collect(),
        output,
        told: AtomicBool::new(false),
    })
}

/// The bucket that a guest means by a name, if any.
fn bucket_of(name: &str) -> Option<String> {
    let is_label = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
    if name.is_empty() || name == DEFAULT_BUCKET_ALIAS {
        Some(DEFAULT_BUCKET.to_owned())
    } else if names::dns1123_subdomain(name).is_empty() {
        Some(name.to_owned())
    } else {
        is_label.then(|| euston_spin::bucket_name(name))
    }
}

struct Buckets {
    calls: Arc<Calls>,
    namespace: String,
    declared: Vec<String>,
    /// Where a denial is explained, once: the guest's error has no room for a reason.
    output: Arc<dyn Output>,
    told: AtomicBool,
}

/// The part of the API server's error `Status` that is needed.
#[derive(Default, Deserialize)]
struct Refusal {
    #[serde(default)]
    message: String,
}

/// How an attempt failed.
enum Failed {
    /// The server was overloaded and did not start the call.
    NotBegun(String),
    /// The call may have been applied.
    Unknown(String),
    /// The call was rejected, and a retry would be too.
    Refused(String),
}

impl Buckets {
    async fn call(&self, bucket: &str, verb: Verb) -> Result<Answer, KeyValueError> {
        verb.check().map_err(KeyValueError::Other)?;
        let reads = verb.reads();
        let path = path(&self.namespace, bucket);
        let body = Bytes::from(Call { verb: Some(verb) }.encode_to_vec());
        let end = Instant::now() + CALL_TIMEOUT;
        let late = || {
            KeyValueError::Other(format!(
                "the cluster's store did not respond within {CALL_TIMEOUT:?}"
            ))
        };
        let place = tokio::time::timeout_at(end, self.calls.places.acquire()).await;
        // The semaphore is never closed.
        let _place = place.map_err(|_| late())?.map_err(|_| late())?;
        loop {
            let attempt = tokio::time::timeout_at(end, self.attempt(&path, body.clone())).await;
            let failed = match attempt.map_err(|_| late())? {
                Ok(answer) => return Ok(answer),
                Err(failed) => failed,
            };
            let time_left = Instant::now() + RETRY < end;
            match failed {
                Failed::NotBegun(_) if time_left => {}
                Failed::Unknown(_) if time_left && reads => {}
                Failed::Unknown(why) if !reads => {
                    let why = format!("{why}; the write may or may not have been applied");
                    return Err(KeyValueError::Other(why));
                }
                Failed::NotBegun(why) | Failed::Unknown(why) | Failed::Refused(why) => {
                    return Err(KeyValueError::Other(why));
                }
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    async fn attempt(&self, path: &str, body: Bytes) -> Result<Answer, Failed> {
        let broken =
            |what: &str, error: &dyn std::fmt::Display| Failed::Unknown(format!("{what}: {error}"));
        let request = Request::post(path)
            .header(CONTENT_TYPE, MEDIA_TYPE)
            .body(Body::from(body))
            .map_err(|e| broken("cannot build the request for the bucket", &e))?;
        let response = self.calls.client.send(request).await;
        let response = response.map_err(|e| broken("the API server cannot be reached", &e))?;
        let status = response.status();
        let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX)
            .collect()
            .await;
        let body = body.map_err(|e| broken("the API server's response was interrupted", &e))?;
        if status == StatusCode::OK {
            return Answer::decode(body.to_bytes())
                .map_err(|e| broken("the API server's response is invalid", &e));
        }
        let refusal: Refusal = serde_json::from_slice(&body.to_bytes()).unwrap_or_default();
        let why = match refusal.message.is_empty() {
            true => format!("the API server responded with {status}"),
            false => refusal.message,
        };
        Err(match status {
            StatusCode::TOO_MANY_REQUESTS => Failed::NotBegun(why),
            status if status.is_server_error() => Failed::Unknown(why),
            _ => Failed::Refused(why),
        })
    }
}

fn versioned(found: Found) -> Option<Versioned> {
    let Found { version, value } = found;
    (version > 0).then_some(Versioned { version, value })
}

#[async_trait]
impl KeyValue for Buckets {
    fn open(&self, name: &str) -> Result<String, KeyValueError> {
        let name = bucket_of(name).ok_or(KeyValueError::NoSuchStore)?;
        if !self.declared.contains(&name) {
            if !self.told.swap(true, Ordering::Relaxed) {
                let message = format!(
                    "the pod may not open the bucket {name:?}: it declares {:?}; name it in the annotation {ANNOTATION} of the pod",
                    self.declared
                );
                self.output.log(LogLevel::Warn, "wasi:keyvalue", &message);
            }
            return Err(KeyValueError::AccessDenied);
        }
        Ok(name)
    }

    async fn get(
        &self,
        bucket: &str,
        keys: Vec<String>,
        values: bool,
    ) -> Result<Vec<Option<Versioned>>, KeyValueError> {
        let without_values = !values;
        let get = Get {
            keys,
            without_values,
        };
        let answer = self.call(bucket, Verb::Get(get)).await?;
        Ok(answer.found.into_iter().map(versioned).collect())
    }

    async fn list(
        &self,
        bucket: &str,
        after: Option<String>,
    ) -> Result<(Vec<String>, bool), KeyValueError> {
        let list = List {
            after,
            ..List::default()
        };
        let answer = self.call(bucket, Verb::List(list)).await?;
        Ok((answer.keys, answer.more))
    }

    async fn set(&self, bucket: &str, pairs: Vec<(String, Bytes)>) -> Result<(), KeyValueError> {
        let pairs = pairs.into_iter().map(|(key, value)| Pair { key, value });
        let pairs = pairs.collect();
        self.call(bucket, Verb::Set(Set { pairs })).await.map(drop)
    }

    async fn delete(&self, bucket: &str, keys: Vec<String>) -> Result<(), KeyValueError> {
        let delete = Verb::Delete(Delete { keys });
        self.call(bucket, delete).await.map(drop)
    }

    async fn increment(&self, bucket: &str, key: String, delta: i64) -> Result<i64, KeyValueError> {
        let increment = Verb::Increment(Increment { key, delta });
        Ok(self.call(bucket, increment).await?.number)
    }

    async fn swap(
        &self,
        bucket: &str,
        key: String,
        version: u64,
        value: Bytes,
    ) -> Result<Swapped, KeyValueError> {
        let swap = Swap {
            key,
            version,
            value,
        };
        let mut answer = self.call(bucket, Verb::Swap(swap)).await?;
        Ok(match answer.moved {
            false => Swapped::Done,
            true => Swapped::Moved(answer.found.pop().and_then(versioned)),
        })
    }
}
