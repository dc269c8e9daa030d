//! The state of one connection on a link.

use super::frame::{Answer, DATA_BYTES_MAX};
use crate::sockets::Stream;
use std::sync::Arc;
use tokio::sync::{Semaphore, oneshot};

/// More flow control credit than any node grants; any excess is ignored.
const ROOM_MAX: usize = 1 << 24;

/// One end of a connection, whose other end is on the other node.
pub(super) struct Carried {
    pub(super) stream: Arc<Stream>,
    /// Flow control credit: the bytes that the other node can accept.
    pub(super) room: Arc<Semaphore>,
    /// Receives the result of opening the connection.
    answer: Option<oneshot::Sender<Answer>>,
}

impl Carried {
    pub(super) fn new(stream: Stream, answer: Option<oneshot::Sender<Answer>>) -> Self {
        Self {
            stream: Arc::new(stream),
            room: Arc::new(Semaphore::new(0)),
            answer,
        }
    }

    pub(super) fn answered(&mut self, answer: Answer) {
        if let Some(tell) = self.answer.take() {
            // The receiver may have timed out.
            let _ = tell.send(answer);
        }
    }

    pub(super) fn promised(&self, bytes: u32) {
        let bytes = bytes as usize;
        if self.room.available_permits() + bytes <= ROOM_MAX {
            self.room.add_permits(bytes);
        }
    }

    /// The other node reads no more.
    pub(super) fn stopped(&self) {
        self.stream.stop();
        self.room.close();
    }

    pub(super) fn break_off(self) {
        self.stream.reset();
        self.room.close();
    }
}

/// Takes credit for one frame, at least one byte; `None` if the other side has stopped reading.
/// Only one task takes a connection's credit.
pub(super) async fn take_room(room: &Semaphore) -> Option<usize> {
    room.acquire().await.ok()?.forget();
    let more = room.available_permits().min(DATA_BYTES_MAX - 1);
    let taken = room.try_acquire_many(u32::try_from(more).unwrap_or(0));
    Some(match taken {
        Ok(permits) => {
            permits.forget();
            more + 1
        }
        Err(_) => 1,
    })
}
