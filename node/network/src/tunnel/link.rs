//! Shares a link's state between its driver and the tasks of its streams.
//!
//! Tasks append frames to one buffer. The driver writes all of them with one system call.

use super::buffers::Charge;
use super::frame::{Content, FRAME_BYTES_MAX};
use super::outcome::Failure;
use super::state::{Interrupted, Received, Role, STREAMS_MAX, State};
use crate::framing::HEADER_BYTES;
use bytes::BytesMut;
use euston_shares::{Permit, Pool, Tenant};
use http::Response;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::time::Instant;

/// The bytes of responses and bodies that wait to be written, beyond the first batch. Further senders wait, and the tenant
/// with the fewest goes first.
const ROOM_BYTES: usize = 512 << 10;
/// A link with this many unwritten bytes takes no request.
pub(super) const BACKLOG_BYTES_MAX: usize = 2 << 20;
/// The most data in one frame, so that streams take turns.
const DATA_BYTES_MAX: usize = 16 << 10;
/// A batch is written once it has this size or age, even if more senders are ready to run.
const BATCH_BYTES: usize = 64 << 10;
const BATCH_AGE: Duration = Duration::from_micros(500);

/// One side of a link.
pub(super) struct Link {
    shared: Mutex<Shared>,
    room: Pool,
}

struct Shared {
    state: State,
    /// The room that the output occupies.
    reserved: Vec<Permit>,
    driver: Option<Waker>,
    batch: Batch,
}

/// The output that has not been taken.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Batch {
    None,
    /// Other streams may add to it. It began at this time.
    Open(Instant),
    Complete,
}

/// The driver's next step.
pub(super) enum Output {
    Write,
    /// Close the connection.
    Finished,
}

impl Link {
    pub(super) fn new(role: Role) -> Arc<Self> {
        let shared = Shared {
            state: State::new(role),
            reserved: Vec::new(),
            driver: None,
            batch: Batch::None,
        };
        Arc::new(Self {
            shared: Mutex::new(shared),
            room: Pool::new(ROOM_BYTES),
        })
    }

    /// Changes the state, and wakes the tasks that the change concerns.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        self.update_reserved(None, change)
    }

    fn update_reserved<T>(
        &self,
        mut room: Option<Permit>,
        change: impl FnOnce(&mut State) -> T,
    ) -> T {
        let mut guard = self.shared.lock();
        let shared = &mut *guard;
        let state = &mut shared.state;
        let before = state.output.len();
        let result = change(state);
        let has_grown = state.output.len() > before;
        if has_grown {
            shared.reserved.extend(room.take());
            if let Batch::Open(since) = shared.batch
                && (state.output.len() >= BATCH_BYTES || since.elapsed() >= BATCH_AGE)
            {
                shared.batch = Batch::Complete;
            }
        }
        if has_grown && !matches!(shared.batch, Batch::Open(_)) || state.is_finished() {
            state.wakeups.add(&mut shared.driver);
        }
        let wakeups = std::mem::take(&mut state.wakeups);
        drop(guard);
        wakeups.wake();
        result
    }

    /// Waits for room, and lets `append` add this many bytes to the output.
    async fn send(
        &self,
        tenant: &Tenant,
        bytes: usize,
        mut append: impl FnMut(&mut State) -> Result<(), Interrupted>,
    ) -> Result<(), Interrupted> {
        if bytes > FRAME_BYTES_MAX {
            return Err(Interrupted);
        }
        if let Some(sent) =
            self.update(|state| (state.output.len() < BATCH_BYTES).then(|| append(state)))
        {
            return sent;
        }
        // No more than a busy namespace leaves, or a large frame could wait forever.
        let room = self.room.acquire(tenant, bytes.min(ROOM_BYTES / 8)).await;
        self.update_reserved(Some(room), append)
    }

    /// Opens a stream with an encoded request, if the link then is at most `1 / divisor` full. Returns `None`, and sends nothing,
    /// otherwise or if the link is closing.
    ///
    /// It does not wait for room. A guest that stops polling its calls would keep the room that they were granted meanwhile.
    pub(super) fn open(
        self: &Arc<Self>,
        request: &mut [u8],
        content: &Content,
        divisor: usize,
        charge: impl FnOnce() -> Charge,
    ) -> Option<StreamReader> {
        let id = self.update(|state| {
            if state.stream_count() >= STREAMS_MAX / divisor
                || state.output.len() + request.len() > BACKLOG_BYTES_MAX / divisor
            {
                return None;
            }
            let id = state.open(request, content)?;
            state.charge(id, charge());
            Some(id)
        })?;
        Some(StreamReader::new(self.clone(), id))
    }

    /// Ready when the driver has something to do.
    pub(super) fn poll_output(self: &Arc<Self>, cx: &Context<'_>) -> Poll<Output> {
        let mut shared = self.shared.lock();
        shared.driver = Some(cx.waker().clone());
        let bytes = shared.state.output.len();
        match shared.batch {
            _ if bytes == 0 && shared.state.is_finished() => Poll::Ready(Output::Finished),
            _ if bytes == 0 => Poll::Pending,
            Batch::None if shared.state.stream_count() > 1 && bytes < BATCH_BYTES => {
                let since = Instant::now();
                shared.batch = Batch::Open(since);
                drop(shared);
                let (link, mut seen) = (self.clone(), 0);
                tokio::spawn(poll_fn(move |cx| link.poll_batch(since, &mut seen, cx)));
                Poll::Pending
            }
            Batch::Open(_) => Poll::Pending,
            Batch::None | Batch::Complete => Poll::Ready(Output::Write),
        }
    }

    /// Goes to the back of the run queue until a whole pass adds nothing to the batch, and then completes it. Tokio's `yield_now`
    /// would return at the next check for I/O, which the guests' threads make after every few tasks. This is a task of its own,
    /// so that the driver can read meanwhile, and be woken for a batch that is due.
    fn poll_batch(&self, since: Instant, seen: &mut usize, cx: &Context<'_>) -> Poll<()> {
        let mut shared = self.shared.lock();
        if shared.batch != Batch::Open(since) {
            return Poll::Ready(());
        }
        let bytes = shared.state.output.len();
        if std::mem::replace(seen, bytes) < bytes && since.elapsed() < BATCH_AGE {
            drop(shared);
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        shared.batch = Batch::Complete;
        let driver = shared.driver.take();
        drop(shared);
        if let Some(driver) = driver {
            driver.wake();
        }
        Poll::Ready(())
    }

    /// Exchanges an empty buffer for the output. Returns the room to release once that is written.
    pub(super) fn take_output(&self, buffer: &mut BytesMut) -> Vec<Permit> {
        let mut shared = self.shared.lock();
        (shared.driver, shared.batch) = (None, Batch::None);
        std::mem::swap(&mut shared.state.output, buffer);
        std::mem::take(&mut shared.reserved)
    }

    /// Interrupts all streams.
    pub(super) fn close(&self) {
        self.update(State::close);
        self.take_output(&mut BytesMut::new());
    }
}

/// The receiving direction of a stream. Dropping it before the end stops the peer's writer.
pub(super) struct StreamReader {
    link: Arc<Link>,
    id: u32,
    /// The stream's part of its tenant's share of the tunnel.
    pub(super) permit: Option<Arc<Permit>>,
}

impl StreamReader {
    pub(super) fn new(link: Arc<Link>, id: u32) -> Self {
        Self {
            link,
            id,
            permit: None,
        }
    }

    /// The other direction of a request whose content is incomplete.
    pub(super) fn writer(&self, tenant: Tenant) -> StreamWriter {
        StreamWriter::new(self.link.clone(), self.id, tenant)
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
    tenant: Tenant,
}

impl StreamWriter {
    pub(super) fn new(link: Arc<Link>, id: u32, tenant: Tenant) -> Self {
        Self { link, id, tenant }
    }

    /// Sends an encoded frame that contains `data_bytes` of the body.
    pub(super) async fn send(
        &self,
        mut frame: BytesMut,
        data_bytes: usize,
        is_last: bool,
    ) -> Result<(), Interrupted> {
        let sending = self.link.send(&self.tenant, frame.len(), |state| {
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
                .send(&self.tenant, bytes, |state| state.send_data(self.id, now))
                .await?;
            data = later;
            tokio::task::coop::consume_budget().await;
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

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn a_response_does_not_wait_behind_the_senders_of_another_namespace() {
        let (link, [greedy, quiet]) = (
            Link::new(Role::Server),
            ["greedy", "quiet"].map(Tenant::namespace),
        );
        let send = |tenant, bytes| {
            link.send(tenant, bytes, move |state| {
                state.output.extend_from_slice(&vec![0; bytes]);
                Ok(())
            })
            .boxed()
        };
        let mut waiting = Vec::from_iter((0..100).map(|_| send(&greedy, DATA_BYTES_MAX)));
        waiting.retain_mut(|sending| sending.now_or_never().is_none());
        assert_eq!(waiting.len(), 68);
        assert!(send(&quiet, FRAME_BYTES_MAX).now_or_never().is_some());
    }
}
