//! Buffers a body between a worker and its client, so that a slow client holds no worker that blocks.
//!
//! A task reads the body as fast as it arrives, and passes it on as soon as that is possible. When the shares of memory and disk
//! are exhausted, the body waits for its reader.

mod disk;
mod queue;

pub(crate) use disk::Disk;

use crate::http::body::{Body, BoxError};
use bytes::Bytes;
use euston_shares::{Pool, Tenant};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use queue::{BLOCK_BYTES, Queue};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

/// Where the bodies of a container are buffered.
pub(crate) struct Spool {
    pub(crate) runtime: Handle,
    pub(crate) memory: Pool,
    pub(crate) tenant: Tenant,
    pub(crate) disk: Option<Arc<Disk>>,
}

/// Completes when a body has been read to its end, or as far as there is room. Has the error that interrupted it.
pub(crate) type Filled = oneshot::Receiver<Result<(), String>>;

impl Spool {
    /// Starts to read `source`, whose trailers are dropped. Dropping the result drops it.
    pub(crate) fn start(&self, source: Body) -> (Body, Filled) {
        let queue = Queue::new(self.memory.clone(), self.tenant.clone(), self.disk.clone());
        let ((sender, parts), (report, filled)) = (mpsc::channel(1), oneshot::channel());
        let length = Arc::new(OnceLock::new());
        self.runtime
            .spawn(pump(source, queue, sender, report, Arc::clone(&length)));
        let body = Spooled {
            parts,
            length,
            taken: 0,
        };
        (body.boxed_unsync(), filled)
    }
}

/// The next part of `source`. The `rest` of a large frame stays charged to its writer, which a copy would not. Cancelling
/// loses nothing.
async fn next_block(source: &mut Body, rest: &mut Bytes) -> Option<Result<Bytes, BoxError>> {
    if rest.is_empty() {
        match source.frame().await? {
            Ok(frame) => *rest = frame.into_data().unwrap_or_default(),
            Err(error) => return Some(Err(error)),
        }
    }
    let bytes = rest.len().min(BLOCK_BYTES);
    Some(Ok(rest.split_to(bytes)))
}

async fn pump(
    mut source: Body,
    mut queue: Queue,
    sender: mpsc::Sender<Result<Bytes, BoxError>>,
    report: oneshot::Sender<Result<(), String>>,
    length: Arc<OnceLock<u64>>,
) {
    let (mut report, mut received) = (Some(report), 0);
    let mut settle = |outcome| report.take().map(|report| report.send(outcome));
    let mut rest = Bytes::new();
    let failure = loop {
        tokio::select! {
            biased;
            () = sender.closed() => return,
            Ok(room) = sender.reserve(), if !queue.is_empty() => match queue.pop().await {
                Ok(data) => room.send(Ok(data)),
                Err(error) => return room.send(Err(error.into())),
            },
            block = next_block(&mut source, &mut rest), if !queue.is_full() => match block {
                Some(Ok(data)) => {
                    received += data.len() as u64;
                    queue.push(data).await;
                    if queue.is_full() {
                        settle(Ok(()));
                    }
                }
                Some(Err(error)) => break Some(error),
                None => break None,
            },
        }
    };
    drop((source, rest));
    if failure.is_none() {
        length.get_or_init(|| received);
    }
    settle((failure.as_ref()).map_or(Ok(()), |error| Err(error.to_string())));
    while let Ok(room) = sender.reserve().await {
        if queue.is_empty() {
            if let Some(error) = failure {
                room.send(Err(error));
            }
            return;
        }
        match queue.pop().await {
            Ok(data) => room.send(Ok(data)),
            Err(error) => return room.send(Err(error.into())),
        }
    }
}

struct Spooled {
    parts: mpsc::Receiver<Result<Bytes, BoxError>>,
    /// Set once the source has ended without an error.
    length: Arc<OnceLock<u64>>,
    taken: u64,
}

impl http_body::Body for Spooled {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let next = match ready!(self.parts.poll_recv(cx)) {
            Some(Ok(data)) => {
                self.taken += data.len() as u64;
                Some(Ok(Frame::data(data)))
            }
            Some(Err(error)) => Some(Err(error)),
            None if self.is_end_stream() => None,
            None => Some(Err("the buffered body is incomplete".into())),
        };
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.length.get() == Some(&self.taken)
    }

    fn size_hint(&self) -> SizeHint {
        let left = self.length.get().map(|length| length - self.taken);
        left.map_or_else(SizeHint::new, SizeHint::with_exact)
    }
}

#[cfg(test)]
mod tests;
