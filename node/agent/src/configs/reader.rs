//! Reads each watched object once, and again when [a server reports a change](euston_api::config_changes).
//!
//! Servers without that stream are polled. A watch per object would use up their 20,000 streams.

use super::watched::Cache;
use super::{ConfigKey, ConfigKind, object};
use euston_api::config_changes::{AFTER, ConfigChanges, KEEPALIVE, PATH};
use euston_client::{Backoff, Next, ObjectKey, errors, pause, run_workers};
use futures::{AsyncBufReadExt, TryStreamExt};
use kube::Client;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Concurrent reads of one kind.
const READERS: usize = 8;
/// Between two reads of one kind that no change has caused.
const RECHECK_PAUSE: Duration = Duration::from_millis(5);
/// Between two rounds of polling.
const POLL_EVERY: Duration = Duration::from_secs(3);
/// How long a reader pauses when the API is unavailable or overloaded.
const OUTAGE_PAUSE: Duration = Duration::from_millis(500);
/// Until an object that did not fit is read again.
const OVER_SHARE_RETRY: Duration = Duration::from_secs(300);

#[derive(Debug, thiserror::Error)]
enum StreamError {
    #[error(transparent)]
    Request(#[from] kube::Error),
    #[error("the server is silent")]
    Timeout(#[from] tokio::time::error::Elapsed),
}

pub(super) async fn run(client: Client, cache: Arc<Cache>, stop: CancellationToken) {
    let workers = |kind, [reads, rechecks]: [&'static str; 2]| {
        let queues = cache.queues(kind);
        let (client, cache, queue) = (client.clone(), cache.clone(), queues.reads.clone());
        let read = move |ObjectKey { namespace, name }| {
            read(
                client.clone(),
                cache.clone(),
                ConfigKey {
                    kind,
                    namespace,
                    name,
                },
            )
        };
        let recheck = move |key| {
            queue.add(key);
            async {
                sleep(RECHECK_PAUSE).await;
                Ok::<_, Infallible>(Next::Done)
            }
        };
        futures::future::join(
            run_workers(reads, queues.reads.clone(), READERS, stop.clone(), read),
            run_workers(rechecks, queues.rechecks.clone(), 1, stop.clone(), recheck),
        )
    };
    tokio::join!(
        workers(
            ConfigKind::ConfigMap,
            ["node-configmap", "node-configmap-recheck"]
        ),
        workers(ConfigKind::Secret, ["node-secret", "node-secret-recheck"]),
        stop.run_until_cancelled(follow(&client, &cache)),
    );
}

fn is_refusal(error: &kube::Error) -> bool {
    errors::status(error).is_some_and(|status| matches!(status.code, 400 | 403..=422))
}

async fn read(client: Client, cache: Arc<Cache>, key: ConfigKey) -> Result<Next, kube::Error> {
    let Some(watched) = cache.get(&key) else {
        return Ok(Next::Done);
    };
    match object::read(&client, &key).await {
        Ok(found) => {
            if let Err(error) = watched.set(found) {
                tracing::warn!(%key, %error, "cannot load an object");
                cache.recheck(&key, OVER_SHARE_RETRY);
            }
            Ok(Next::Done)
        }
        // These concern one object, which backs off alone.
        Err(error @ (kube::Error::BuildRequest(_) | kube::Error::SerdeError(_))) => Err(error),
        Err(error) if is_refusal(&error) => Err(error),
        Err(error) => {
            tracing::debug!(%key, %error, "cannot read an object; retrying");
            sleep(OUTAGE_PAUSE.mul_f64(rand::random_range(0.5..1.0))).await;
            Ok(Next::After(Duration::ZERO))
        }
    }
}

async fn follow(client: &Client, cache: &Cache) {
    let (mut revision, mut backoff) = (None, Backoff::new(Duration::from_millis(50), POLL_EVERY));
    loop {
        let on_line = |changes: ConfigChanges| {
            backoff.reset();
            if changes.reset {
                cache.recheck_all();
            }
            for (kind, names) in [
                (ConfigKind::ConfigMap, changes.config_maps),
                (ConfigKind::Secret, changes.secrets),
            ] {
                for (namespace, name) in names {
                    cache
                        .queues(kind)
                        .reads
                        .add(ObjectKey::new(&namespace, &name));
                }
            }
        };
        match stream(client, &mut revision, on_line).await {
            Err(StreamError::Request(error)) if is_refusal(&error) => {
                cache.recheck_all();
                sleep(POLL_EVERY).await;
            }
            ended => {
                tracing::debug!(
                    ?ended,
                    "the stream of changed ConfigMaps and Secrets has ended"
                );
                pause(backoff.next_delay()).await;
            }
        }
    }
}

async fn stream(
    client: &Client,
    revision: &mut Option<u64>,
    mut on_line: impl FnMut(ConfigChanges),
) -> Result<(), StreamError> {
    let uri = revision.map_or_else(
        || PATH.to_owned(),
        |revision| format!("{PATH}?{AFTER}={revision}"),
    );
    let request = http::Request::get(uri)
        .body(Vec::new())
        .map_err(kube::Error::HttpError)?;
    let mut lines = pin!(
        timeout(KEEPALIVE, client.request_stream(request))
            .await??
            .lines()
    );
    while let Some(line) = timeout(2 * KEEPALIVE, lines.try_next())
        .await?
        .map_err(kube::Error::ReadEvents)?
    {
        let changes: ConfigChanges =
            serde_json::from_str(&line).map_err(kube::Error::SerdeError)?;
        *revision = Some(changes.revision);
        on_line(changes);
    }
    Ok(())
}
