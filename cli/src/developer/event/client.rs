//! Requests of `euston event` to a server.

use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use euston_backup::volume_transfer::Chunks;
use euston_event_service::protocol::{
    DUPLICATE, KEEP_ALIVE, TailLine, backlog_path, dead_letters_path, events_path, resource,
};
use euston_events::config::{Name, SubscriptionKey};
use euston_events::{Event, idempotency};
use euston_management::Reply;
use futures::{StreamExt, TryStreamExt};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::common::output::printable;
use crate::common::{streaming, version};

/// For a response to begin, and for each further chunk.
const TIMEOUT: Duration = Duration::from_secs(40);
/// Of a list or a line. JSON takes up to six bytes for each byte of text.
const JSON_BYTES_MAX: usize = 128 << 20;

/// The response of a server that did not accept a request.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct Refused {
    pub(super) status: StatusCode,
    message: String,
}

/// Returns when the event is durable.
/// Returns whether the key made the event a duplicate. Servers before 0.5.0 do not tell.
pub(super) async fn send(
    client: &kube::Client,
    broker: &Name,
    event: &Event,
    key: Option<&str>,
) -> anyhow::Result<bool> {
    let path = events_path(broker);
    let (mut headers, body) = event.to_http();
    if let Some(key) = key {
        let server = tokio::time::timeout(TIMEOUT, Box::pin(client.apiserver_version())).await;
        let server = server.map_err(|_| anyhow!("no response within {TIMEOUT:?}"))??;
        if let Some(version) = version::earlier(&server.git_version) {
            bail!("the server runs Euston {version}, which ignores idempotency keys; upgrade it");
        }
        headers.insert(idempotency::HEADER, key.parse()?);
    }
    let sent = respond(client, Method::POST, &path, (headers, body));
    Ok(sent.await?.0.contains_key(DUPLICATE))
}

/// The oldest dead letters, in the JSON format of CloudEvents.
pub(super) async fn list(
    client: &kube::Client,
    key: &SubscriptionKey,
    limit: u64,
) -> anyhow::Result<Vec<Value>> {
    let path = format!("{}?limit={limit}", dead_letters_path(key));
    json(exchange(client, Method::GET, &path, Default::default()).await?).await
}

/// Replays or deletes the oldest dead letters, and returns their number.
pub(super) async fn remove(
    client: &kube::Client,
    key: &SubscriptionKey,
    limit: Option<u64>,
    is_replay: bool,
) -> anyhow::Result<u64> {
    let (method, suffix) = match is_replay {
        true => (Method::POST, "/replay"),
        false => (Method::DELETE, ""),
    };
    let query = limit.map_or(String::new(), |limit| format!("?limit={limit}"));
    let path = format!("{}{suffix}{query}", dead_letters_path(key));
    count(client, method, &path).await
}

/// Deletes a backlog, and returns the number of its events.
pub(super) async fn purge(client: &kube::Client, key: &SubscriptionKey) -> anyhow::Result<u64> {
    count(client, Method::DELETE, &backlog_path(key)).await
}

/// Returns a Trigger or PingSource, after applying a merge patch if there is one.
pub(super) async fn object(
    client: &kube::Client,
    key: &SubscriptionKey,
    patch: Option<Value>,
) -> anyhow::Result<Value> {
    let ((group, resource), Name { namespace, name }) = (resource(key.kind), &key.name);
    let path = format!("/apis/{group}/v1/namespaces/{namespace}/{resource}/{name}");
    let Some(patch) = patch else {
        return json(exchange(client, Method::GET, &path, Default::default()).await?).await;
    };
    let headers = HeaderMap::from_iter([(
        CONTENT_TYPE,
        HeaderValue::from_static("application/merge-patch+json"),
    )]);
    let path = format!("{path}?fieldManager=euston-event");
    json(
        exchange(
            client,
            Method::PATCH,
            &path,
            (headers, patch.to_string().into()),
        )
        .await?,
    )
    .await
}

async fn count(client: &kube::Client, method: Method, path: &str) -> anyhow::Result<u64> {
    let reply = json(exchange(client, method, path, Default::default()).await?).await;
    match reply
        .context("the connection was lost, and the server may still complete the operation")?
    {
        Reply::Done(count) => Ok(count),
        Reply::Failed(why) => bail!(printable(&why)),
    }
}

/// The events that a Broker accepts, until its leader changes.
pub(super) struct Tail {
    chunks: Chunks,
    buffer: Vec<u8>,
}

impl Tail {
    pub(super) async fn open(client: &kube::Client, broker: &Name) -> anyhow::Result<Self> {
        let path = events_path(broker);
        Ok(Self {
            chunks: exchange(client, Method::GET, &path, Default::default()).await?,
            buffer: Vec::new(),
        })
    }

    /// `None` when the stream has ended or failed.
    pub(super) async fn next(&mut self) -> Option<TailLine> {
        loop {
            while let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line = serde_json::from_slice(self.buffer.drain(..=end).as_slice());
                // Keep-alives and the line types of later releases are skipped.
                if let Ok(line) = line {
                    return Some(line);
                }
            }
            let chunk = streaming::next(&mut self.chunks, 3 * KEEP_ALIVE).await;
            self.buffer.extend_from_slice(&chunk.ok()??);
            if self.buffer.len() > JSON_BYTES_MAX {
                return None;
            }
        }
    }
}

async fn json<T: DeserializeOwned>(mut chunks: Chunks) -> anyhow::Result<T> {
    let mut text = Vec::new();
    while let Some(chunk) = streaming::next(&mut chunks, TIMEOUT).await? {
        text.extend_from_slice(&chunk);
        ensure!(text.len() <= JSON_BYTES_MAX, "the response is too large");
    }
    Ok(serde_json::from_slice(&text)?)
}

/// Sends a request once. A status other than 2xx is a [`Refused`].
async fn exchange(
    client: &kube::Client,
    method: Method,
    path: &str,
    content: (HeaderMap, Bytes),
) -> anyhow::Result<Chunks> {
    Ok(respond(client, method, path, content).await?.1)
}

/// As [`exchange`], with the response's headers.
async fn respond(
    client: &kube::Client,
    method: Method,
    path: &str,
    (headers, body): (HeaderMap, Bytes),
) -> anyhow::Result<(HeaderMap, Chunks)> {
    let exchange = async {
        let body = (!body.is_empty()).then(|| futures::stream::iter([Ok(body)]).boxed());
        let request = Request::builder().method(method).uri(path);
        let mut request = request.body(streaming::unrepeatable(body).await?)?;
        *request.headers_mut() = headers;
        let (head, body) = client.send(request).await?.into_parts();
        let status = head.status;
        if !status.is_success() {
            let message = printable(&streaming::error_message(status, body).await);
            bail!(Refused { status, message });
        }
        let chunks = body.into_data_stream().map_err(std::io::Error::other);
        Ok((head.headers, chunks.boxed()))
    };
    let outcome = tokio::time::timeout(TIMEOUT, Box::pin(exchange)).await;
    outcome.map_err(|_| anyhow!("no response within {TIMEOUT:?}"))?
}
