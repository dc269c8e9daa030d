//! The state of one connection on a link.

use super::frame::{DATA_BYTES_MAX, OpenResult};
use crate::socket_table::Stream;
use std::sync::Arc;
use tokio::sync::{Semaphore, oneshot};

/// More flow control credit than any node grants; any excess is ignored.
const CREDIT_MAX: usize = 1 << 24;

/// One end of a connection, whose other end is on the other node.
pub(super) struct Channel {
    pub(super) stream: Arc<Stream>,
    /// Flow control credit: the bytes that the other node can accept.
    pub(super) credit: Arc<Semaphore>,
    /// Receives the result of opening the connection.
    result: Option<oneshot::Sender<OpenResult>>,
}

impl Channel {
    pub(super) fn new(stream: Stream, result: Option<oneshot::Sender<OpenResult>>) -> Self {
        Self {
            stream: Arc::new(stream),
            credit: Arc::new(Semaphore::new(0)),
            result,
        }
    }

    pub(super) fn opened(&mut self, result: OpenResult) {
        if let Some(reply) = self.result.take() {
            // The receiver may have timed out.
            let _ = reply.send(result);
        }
    }

    pub(super) fn add_credit(&self, bytes: u32) {
        let bytes = bytes as usize;
        if self.credit.available_permits() + bytes <= CREDIT_MAX {
            self.credit.add_permits(bytes);
        }
    }

    /// The other node reads no more.
    pub(super) fn stopped(&self) {
        self.stream.stop();
        self.credit.close();
    }

    pub(super) fn break_off(self) {
        self.stream.reset();
        self.credit.close();
    }
}

/// Takes credit for one frame, at least one byte; `None` if the other side has stopped reading.
/// Only one task takes a connection's credit.
pub(super) async fn take_credit(credit: &Semaphore) -> Option<usize> {
    credit.acquire().await.ok()?.forget();
    let more = credit.available_permits().min(DATA_BYTES_MAX - 1);
    let taken = credit.try_acquire_many(u32::try_from(more).unwrap_or(0));
    Some(match taken {
        Ok(permits) => {
            permits.forget();
            more + 1
        }
        Err(_) => 1,
    })
}
