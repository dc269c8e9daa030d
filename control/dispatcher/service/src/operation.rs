//! What the event routes do on the leader.

use std::convert::Infallible;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use euston_apiserver::routes::Caller;
use euston_dispatcher::Dispatcher;
use euston_events::config::{Name, SubscriptionKey};
use euston_events::{Event, Refusal, RefusalKind};
use euston_management::{failure, stream_reply};
use euston_shares::{Permit, Pool, Tenant};
use futures::StreamExt;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, StatusCode};
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

use crate::protocol::{KEEP_ALIVE, TailLine};

/// A tail ends after this time, so that its client is authorized again.
const TAIL_DURATION_MAX: Duration = Duration::from_secs(3600);

static TAILS: LazyLock<Pool> = LazyLock::new(|| Pool::new(128));
/// Lists, replays and deletions. Each may hold some tens of megabytes.
static DEAD_LETTER_OPERATIONS: LazyLock<Pool> = LazyLock::new(|| Pool::new(8));

/// An authorized request.
pub(crate) enum Operation {
    /// With its idempotency key.
    Send(Name, Event, Option<String>),
    Tail(Name),
    List(SubscriptionKey, usize),
    Replay(SubscriptionKey, Option<u64>),
    Delete(SubscriptionKey, Option<u64>),
    Purge(SubscriptionKey),
}

impl Operation {
    /// Whether it may run again if its outcome is unknown. A repeated event is a duplicate, which subscribers expect after failures.
    pub(crate) fn is_repeatable(&self) -> bool {
        !matches!(self, Self::Replay(..) | Self::Delete(..) | Self::Purge(_))
    }

    pub(crate) async fn run(
        &self,
        caller: &Caller,
        dispatcher: Dispatcher,
    ) -> Result<Response, Refusal> {
        match self {
            Self::Send(broker, event, key) => {
                let published =
                    dispatcher.publish_unless_duplicate(broker, event.clone(), key.as_deref());
                let mark = published
                    .await?
                    .then_some([(crate::protocol::DUPLICATE, "true")]);
                Ok((StatusCode::ACCEPTED, mark, ()).into_response())
            }
            Self::Tail(broker) => {
                let permit = acquire(&TAILS, &broker.namespace, 1)?;
                Ok(tail(dispatcher.tail(broker).await?, permit))
            }
            Self::List(key, limit) => {
                let _permit = acquire(&DEAD_LETTER_OPERATIONS, &key.name.namespace, 1)?;
                let events = dispatcher.dead_letters(key, *limit).await?;
                Ok(Json(Vec::from_iter(events.iter().map(Event::to_json))).into_response())
            }
            Self::Purge(key) => {
                let (permit, key) = (
                    acquire(&DEAD_LETTER_OPERATIONS, &key.name.namespace, 1)?,
                    key.clone(),
                );
                let purge = async move {
                    let _permit = permit;
                    Ok(dispatcher.purge_backlog(&key).await?)
                };
                Ok(stream_reply(caller.clone(), Box::pin(purge)))
            }
            Self::Replay(key, limit) | Self::Delete(key, limit) => {
                let permit = acquire(&DEAD_LETTER_OPERATIONS, &key.name.namespace, 1)?;
                let (key, limit, is_replay) =
                    (key.clone(), *limit, matches!(self, Self::Replay(..)));
                Ok(stream_reply(
                    caller.clone(),
                    Box::pin(async move {
                        let _permit = permit;
                        Ok(match is_replay {
                            true => dispatcher.replay(&key, limit).await?,
                            false => dispatcher.purge(&key, limit).await?,
                        })
                    }),
                ))
            }
        }
    }
}

/// The response to a request that failed.
pub(crate) fn refused(refusal: &Refusal) -> Response {
    let kind = refusal.kind();
    let mut response = failure(kind.status(), &refusal.message);
    if matches!(kind, RefusalKind::Full | RefusalKind::Unavailable) {
        let headers = response.headers_mut();
        headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}

/// Takes `units` of the namespace's share of `pool`.
pub(crate) fn acquire(pool: &Pool, namespace: &str, units: usize) -> Result<Permit, Refusal> {
    let why = "the namespace has too many such requests in progress";
    let permit = pool.try_acquire(&Tenant::namespace(namespace), units);
    permit.ok_or_else(|| RefusalKind::Full.because(why))
}

fn tail(events: Receiver<Arc<Event>>, permit: Permit) -> Response {
    let lines = futures::stream::unfold((events, permit), |(mut events, permit)| async move {
        let line = match tokio::time::timeout(KEEP_ALIVE, events.recv()).await {
            Ok(Ok(event)) => Some(TailLine::Event(event.to_json())),
            Ok(Err(RecvError::Lagged(count))) => Some(TailLine::Skipped(count)),
            Ok(Err(RecvError::Closed)) => return None,
            Err(_) => None,
        };
        let mut text = match line {
            Some(line) => serde_json::to_vec(&line).ok()?,
            None => Vec::new(),
        };
        text.push(b'\n');
        Some((Ok::<_, Infallible>(Bytes::from(text)), (events, permit)))
    });
    let lines = lines.take_until(tokio::time::sleep(TAIL_DURATION_MAX));
    (
        [(CONTENT_TYPE, "application/jsonl")],
        Body::from_stream(lines),
    )
        .into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_leaves_operations_for_another() {
        for pool in [&TAILS, &DEAD_LETTER_OPERATIONS] {
            let _held: Vec<_> = std::iter::from_fn(|| acquire(pool, "greedy", 1).ok()).collect();
            assert!(acquire(pool, "quiet", 1).is_ok());
        }
    }
}
