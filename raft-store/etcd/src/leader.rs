//! Calls that require a leader, and the termination of streams.
//!
//! With the metadata `hasleader: true`, a client asks to be rejected instead of waiting when there
//! is no leader, so that it can try a member on the other side of a partition. Source:
//! `etcdserver/api/v3rpc/interceptor.go` of etcd 3.4.

use std::future::Future;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use futures::Stream;
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::context::Context;
use crate::translate::Refused;

/// The metadata's name, and the value that counts.
const NAME: &str = "hasleader";
const YES: &str = "true";
/// How often a stream checks for a leader.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The shortest time without a leader that ends a stream.
const LEADERLESS_MIN: Duration = Duration::from_millis(1500);

/// How long there may be no leader. A change of leader alone must end no stream, nor keep one from beginning.
fn leaderless_max(context: &Context) -> Duration {
    LEADERLESS_MIN.max(context.store.election_timeout() * 2)
}

/// Whether a call requires a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Wanted(bool);

impl Wanted {
    pub(crate) fn by(metadata: &MetadataMap) -> Self {
        Self(metadata.get(NAME).is_some_and(|value| value == YES))
    }

    pub(crate) fn by_headers(headers: &http::HeaderMap) -> Self {
        Self(headers.get(NAME).is_some_and(|value| value == YES))
    }

    /// Rejects a call that requires a leader if none is elected within an election's time.
    pub(crate) async fn check(self, context: &Context) -> Result<(), Status> {
        if !self.0 || context.store.leader().is_some() {
            return Ok(());
        }
        let mut leadership = context.store.leadership();
        let led = leadership.wait_for(|now| now.leader.is_some());
        match tokio::time::timeout(leaderless_max(context), led).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Refused::NoLeader.into()),
        }
    }
}

/// Resolves with the status that ends a stream: the server stops, or a required leader is lost.
pub(crate) async fn over(context: Arc<Context>, wanted: Wanted) -> Status {
    if !wanted.0 {
        context.stop.cancelled().await;
        return Refused::Stopped.into();
    }
    let mut missed = 0;
    while LOOK_EVERY * missed < leaderless_max(&context) {
        if tokio::time::timeout(LOOK_EVERY, context.stop.cancelled())
            .await
            .is_ok()
        {
            return Refused::Stopped.into();
        }
        match context.store.leader() {
            Some(_) => missed = 0,
            None => missed += 1,
        }
    }
    Refused::NoLeader.into()
}

/// A stream that ends with an error when `over` resolves.
pub(crate) fn until<T: Send + 'static>(
    stream: impl Stream<Item = Result<T, Status>> + Send + 'static,
    over: impl Future<Output = Status> + Send + 'static,
) -> impl Stream<Item = Result<T, Status>> + Send + 'static {
    let mut stream = Box::pin(stream);
    let mut over = Box::pin(over);
    let mut ended = false;
    futures::stream::poll_fn(move |task| {
        if ended {
            return Poll::Ready(None);
        }
        // Poll `over` only when the stream is idle: all streams share it, and polling it takes
        // locks.
        if let Poll::Ready(item) = stream.as_mut().poll_next(task) {
            ended = !matches!(item, Some(Ok(_)));
            return Poll::Ready(item);
        }
        let why = ready!(over.as_mut().poll(task));
        ended = true;
        Poll::Ready(Some(Err(why)))
    })
}
