//! The messages that a trigger has read ahead. Servers keep few for a slow subscriber: Mosquitto drops all beyond 1,000.

use super::connection::Connection;
use euston_sandbox::{Component, HandleError, LogLevel, Message, Reservation};
use futures::future::join_all;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;

/// When this much waits, the trigger stops reading. It also stops when the container has used half of its memory.
const BYTES_MAX: u32 = 64 << 20;
/// What a message takes besides its content.
const OVERHEAD_BYTES: usize = 384;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A message for one component.
pub(super) struct Call {
    pub(super) id: String,
    pub(super) component: Component,
    pub(super) message: Message,
}

struct Queued {
    /// The topic or channel, for the log.
    origin: String,
    calls: Vec<Call>,
    room: (Option<OwnedSemaphorePermit>, Option<Reservation>),
}

pub(super) struct Inbox {
    connection: Connection,
    queue: mpsc::Sender<Queued>,
    room: Arc<Semaphore>,
    warned: Mutex<Option<Instant>>,
}

impl Inbox {
    /// The future handles the messages in order. It ends when the inbox is dropped and empty, or the container stops.
    pub(super) fn new(connection: &Connection) -> (Self, impl Future<Output = ()> + use<>) {
        let (queue, waiting) = mpsc::channel(BYTES_MAX as usize / OVERHEAD_BYTES);
        let inbox = Self {
            connection: connection.clone(),
            queue,
            room: Arc::new(Semaphore::new(BYTES_MAX as usize)),
            warned: Mutex::default(),
        };
        (inbox, Backlog(waiting, connection.clone()).handle_all())
    }

    /// Waits for room. `bytes` is the size of each call's message.
    pub(super) async fn push(&self, origin: String, calls: Vec<Call>, bytes: usize) {
        let Some(first) = calls.first() else { return };
        let bytes =
            ((bytes + OVERHEAD_BYTES) * calls.len() + origin.len()).min(BYTES_MAX as usize) as u32;
        let memory = first.component.reserve_spare(bytes.into());
        // Without memory, it must be the only message.
        let needed = if memory.is_some() { bytes } else { BYTES_MAX };
        if self.room.available_permits() < needed as usize {
            self.warn();
        }
        let room = (
            self.room.clone().acquire_many_owned(needed).await.ok(),
            memory,
        );
        // Fails only if the container has stopped.
        let _ = self
            .queue
            .send(Queued {
                origin,
                calls,
                room,
            })
            .await;
    }

    fn warn(&self) {
        let mut warned = self.warned.lock();
        if warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned = Some(Instant::now());
            let message = "the handler is too slow and its queue is full; the server may drop further messages";
            self.connection.log(LogLevel::Warn, message);
        }
    }
}

struct Backlog(mpsc::Receiver<Queued>, Connection);

impl Backlog {
    async fn handle_all(mut self) {
        let connection = &self.1;
        while let Some(Queued {
            origin,
            calls,
            room,
        }) = self.0.recv().await
        {
            drop(room);
            for (id, result) in join_all(calls.into_iter().map(deliver)).await {
                connection.recorder.job(&result);
                match result {
                    Ok(()) => {}
                    Err(HandleError::Stopped) => return connection.closing.cancel(),
                    Err(error) => {
                        let message =
                            format!("component {id:?} failed on a message of {origin}: {error}");
                        connection.log(LogLevel::Error, &message);
                    }
                }
            }
        }
    }
}

async fn deliver(call: Call) -> (String, Result<(), HandleError>) {
    (call.id, call.component.deliver(call.message).await)
}

impl Drop for Backlog {
    fn drop(&mut self) {
        if let count @ 1.. = self.0.len() {
            let message = format!(
                "{count} messages were not handled before the container stopped; raise its grace period"
            );
            self.1.log(LogLevel::Warn, &message);
        }
    }
}
