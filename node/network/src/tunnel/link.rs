//! Shares a link's state between its driver and the tasks of its streams.
//!
//! Tasks append frames to one buffer. The driver writes all of them with one system call.

use super::frame::{Content, FRAME_BYTES_MAX};
use super::outcome::Failure;
use super::state::{Interrupted, Received, Role, State};
use crate::framing::HEADER_BYTES;
use bytes::BytesMut;
use http::Response;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The bytes of messages that wait to be written. Further senders wait, in the order of arrival.
const ROOM_BYTES: usize = 512 << 10;
const _: () = assert!(FRAME_BYTES_MAX <= ROOM_BYTES);
/// The most data in one frame, so that streams take turns.
const DATA_BYTES_MAX: usize = 16 << 10;
/// A batch is written once it has this size or age, even if more senders are ready to run.
const BATCH_BYTES: usize = 64 << 10;
const BATCH_AGE: Duration = Duration::from_micros(500);

/// One side of a link.
pub(super) struct Link {
    shared: Mutex<Shared>,
    room: Semaphore,
}

struct Shared {
    state: State,
    /// The room that the output occupies.
    reserved: usize,
    driver: Option<Waker>,
    /// Since when the driver has been collecting a batch.
    batching: Option<Instant>,
}

/// The driver's next step.
pub(super) enum Output {
    Write,
    /// Let the other streams run, and then write.
    Batch,
    /// Close the connection.
    Finished,
}

impl Link {
    pub(super) fn new(role: Role) -> Arc<Self> {
        let shared = Shared {
            state: State::new(role),
            reserved: 0,
            driver: None,
            batching: None,
        };
        Arc::new(Self {
            shared: Mutex::new(shared),
            room: Semaphore::new(ROOM_BYTES),
        })
    }

    /// Changes the state, and wakes the tasks that the change concerns.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        self.update_reserved(0, change)
    }

    fn update_reserved<T>(&self, reserved: usize, change: impl FnOnce(&mut State) -> T) -> T {
        let mut guard = self.shared.lock();
        let shared = &mut *guard;
        let state = &mut shared.state;
        let before = state.output.len();
        let result = change(state);
        shared.reserved += reserved;
        let has_grown = reserved > 0 || state.output.len() > before;
        let is_due =
            |since: Instant| state.output.len() >= BATCH_BYTES || since.elapsed() >= BATCH_AGE;
        if has_grown && shared.batching.is_none_or(is_due) || state.is_finished() {
            state.wakeups.add(&mut shared.driver);
        }
        let wakeups = std::mem::take(&mut state.wakeups);
        drop(guard);
        wakeups.wake();
        result
    }

    /// Waits for room, and lets `append` add this many bytes to the output.
    async fn send<T>(
        &self,
        bytes: usize,
        append: impl FnOnce(&mut State) -> Result<T, Interrupted>,
    ) -> Result<T, Interrupted> {
        if bytes > FRAME_BYTES_MAX {
            return Err(Interrupted);
        }
        let room = self.room.acquire_many(bytes as u32).await;
        room.map_err(|_| Interrupted)?.forget();
        self.update_reserved(bytes, append)
    }

    /// Opens a stream with an encoded request. It has a writer unless `content` is complete. Returns
    /// `None`, and sends nothing, if the link is full or closing.
    ///
    /// It does not wait for room. A guest that stops polling its calls would keep the room that they were granted meanwhile.
    pub(super) fn open(
        self: Arc<Self>,
        request: &mut [u8],
        content: &Content,
    ) -> Option<(StreamReader, Option<StreamWriter>)> {
        let bytes = Some(request.len()).filter(|bytes| *bytes <= FRAME_BYTES_MAX)?;
        self.room.try_acquire_many(bytes as u32).ok()?.forget();
        let id = self.update_reserved(bytes, |state| state.open(request, content))?;
        let writer = (!content.is_complete).then(|| StreamWriter::new(self.clone(), id));
        Some((StreamReader::new(self, id), writer))
    }

    /// Ready when the driver has something to do.
    pub(super) fn poll_output(&self, cx: &Context<'_>) -> Poll<Output> {
        let mut shared = self.shared.lock();
        shared.driver = Some(cx.waker().clone());
        if shared.state.output.is_empty() && shared.reserved == 0 {
            return match shared.state.is_finished() {
                true => Poll::Ready(Output::Finished),
                false => Poll::Pending,
            };
        }
        if shared.state.stream_count() > 1 && shared.state.output.len() < BATCH_BYTES {
            shared.batching = Some(Instant::now());
            return Poll::Ready(Output::Batch);
        }
        Poll::Ready(Output::Write)
    }

    /// Exchanges an empty buffer for the output. Returns the room to release once that is written.
    pub(super) fn take_output(&self, buffer: &mut BytesMut) -> usize {
        let mut shared = self.shared.lock();
        (shared.driver, shared.batching) = (None, None);
        std::mem::swap(&mut shared.state.output, buffer);
        std::mem::take(&mut shared.reserved)
    }

    pub(super) fn release_room(&self, bytes: usize) {
        self.room.add_permits(bytes);
    }

    /// Interrupts all streams.
    pub(super) fn close(&self) {
        self.room.close();
        self.update(State::close);
    }
}

/// The receiving direction of a stream. Dropping it before the end stops the peer's writer.
pub(super) struct StreamReader {
    link: Arc<Link>,
    id: u32,
}

impl StreamReader {
    pub(super) fn new(link: Arc<Link>, id: u32) -> Self {
        Self { link, id }
    }

    /// Waits for the response's head.
    pub(super) async fn head(&self) -> Result<Response<Content>, Failure> {
        poll_fn(|cx| self.link.update(|state| state.poll_head(self.id, cx))).await
    }

    pub(super) fn poll_read(&self, cx: &Context<'_>) -> Poll<Result<Received, Interrupted>> {
        self.link.update(|state| state.poll_read(self.id, cx))
    }
}

impl Drop for StreamReader {
    fn drop(&mut self) {
        self.link.update(|state| state.release_inbound(self.id));
    }
}

/// The sending direction of a stream, for one task. Dropping it before the end fails the peer's reader.
pub(super) struct StreamWriter {
    link: Arc<Link>,
    id: u32,
}

impl StreamWriter {
    pub(super) fn new(link: Arc<Link>, id: u32) -> Self {
        Self { link, id }
    }

    /// Sends an encoded frame that contains `data_bytes` of the body.
    pub(super) async fn send(
        &self,
        mut frame: BytesMut,
        data_bytes: usize,
        is_last: bool,
    ) -> Result<(), Interrupted> {
        let sending = self.link.send(frame.len(), |state| {
            state.send(self.id, &mut frame, data_bytes, is_last)
        });
        sending.await
    }

    /// Sends data as credit allows.
    pub(super) async fn send_data(&self, mut data: &[u8]) -> Result<(), Interrupted> {
        while !data.is_empty() {
            let credit =
                poll_fn(|cx| self.link.update(|state| state.poll_credit(self.id, cx))).await?;
            let (now, later) = data.split_at(data.len().min(credit).min(DATA_BYTES_MAX));
            let bytes = HEADER_BYTES + now.len();
            self.link
                .send(bytes, |state| state.send_data(self.id, now))
                .await?;
            data = later;
        }
        Ok(())
    }

    /// Runs `work` until it ends or the peer reads no more. Its error needs no handling: the stream
    /// is reset when this writer is dropped.
    pub(super) async fn until_stopped(
        &self,
        mut work: Pin<&mut impl Future<Output = Result<(), Interrupted>>>,
    ) {
        poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(_) => Poll::Ready(()),
            Poll::Pending => self.link.update(|state| state.poll_stopped(self.id, cx)),
        })
        .await;
    }
}

impl Drop for StreamWriter {
    fn drop(&mut self) {
        self.link.update(|state| state.release_outbound(self.id));
    }
}
