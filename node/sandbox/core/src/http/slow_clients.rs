//! Keeps slow clients from holding what a container's other requests need.
//!
//! Where sandboxes are scarce, the beginning of an upload is read before the request takes one. A request that holds one and still
//! waits for its client loses its body, but only while other requests wait for the concurrency limit, memory or a slot.

use crate::http::body::{Body, BoxError};
use bytes::Bytes;
use euston_shares::Permit;
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::time::Instant;

/// What is read ahead of one upload, and the memory of all buffered bodies on a node.
const READ_AHEAD_BYTES: usize = 1 << 20;
pub(crate) const NODE_READ_AHEAD_BYTES: usize = 64 << 20;
/// A client lags by the time that it takes beyond this rate.
const BYTES_PER_SECOND_MIN: f64 = 16_384.0;
/// The shortest time between two searches for slow clients.
pub(super) const EVICTION_INTERVAL: Duration = Duration::from_millis(250);

type Next = Option<Result<Frame<Bytes>, BoxError>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Upload,
    Download,
}

/// The bodies of a container that have waited for their clients.
#[derive(Default)]
pub(crate) struct SlowClients {
    list: Mutex<List>,
    uploads: AtomicUsize,
}

#[derive(Default)]
struct List {
    /// Bounded by the requests in flight.
    transfers: Vec<Weak<Mutex<Transfer>>>,
    searched: Option<Instant>,
}

struct Transfer {
    direction: Direction,
    /// `None` after an eviction.
    body: Option<Body>,
    waits_since: Option<Instant>,
    /// Without the current wait.
    lag: Duration,
    reader: Option<Waker>,
}

impl SlowClients {
    /// The uploads that hold a sandbox or wait for one.
    pub(super) fn uploads(&self) -> usize {
        self.uploads.load(Relaxed)
    }

    pub(super) fn watch(self: &Arc<Self>, body: &mut Body, direction: Direction) {
        let mut watched = Watched {
            transfer: Arc::new(Mutex::new(Transfer {
                direction,
                body: Some(std::mem::take(body)),
                waits_since: (direction == Direction::Download).then(Instant::now),
                lag: Duration::ZERO,
                reader: None,
            })),
            clients: Arc::clone(self),
            direction,
            is_listed: false,
        };
        if direction == Direction::Download {
            watched.list();
        } else {
            self.uploads.fetch_add(1, Relaxed);
        }
        *body = watched.boxed_unsync();
    }

    /// Ends up to `count` bodies that lag by `lag_max`, oldest first. Their guests see that the client has left. Returns their number.
    pub(super) fn evict(&self, count: usize, lag_max: Duration) -> usize {
        let (now, mut list) = (Instant::now(), self.list.lock());
        if list
            .searched
            .is_some_and(|at| now < at + EVICTION_INTERVAL / 2)
        {
            return 0;
        }
        list.searched = Some(now);
        let all: Vec<_> = list.transfers.iter().filter_map(Weak::upgrade).collect();
        drop(list);
        let slow = all.iter().filter_map(|transfer| {
            let mut transfer = transfer.try_lock()?;
            let is_slow = transfer.lag + (now - transfer.waits_since?) >= lag_max;
            let is_download = transfer.direction == Direction::Download;
            // A response has a known length once its guest has written all of it.
            let is_buffered =
                |body: &Body| is_download && http_body::Body::size_hint(body).exact().is_some();
            let body = transfer
                .body
                .take_if(|body| is_slow && !is_buffered(body))?;
            Some((body, transfer.reader.take()))
        });
        let mut evicted = 0;
        for (_body, reader) in slow.take(count) {
            reader.into_iter().for_each(Waker::wake);
            evicted += 1;
        }
        evicted
    }
}

struct Watched {
    transfer: Arc<Mutex<Transfer>>,
    clients: Arc<SlowClients>,
    direction: Direction,
    is_listed: bool,
}

impl Watched {
    fn list(&mut self) {
        self.is_listed = true;
        let all = &mut self.clients.list.lock().transfers;
        if all.len() == all.capacity() {
            all.retain(|one| one.strong_count() > 0);
            all.reserve(all.len());
        }
        all.push(Arc::downgrade(&self.transfer));
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        if self.direction == Direction::Upload {
            self.clients.uploads.fetch_sub(1, Relaxed);
        }
    }
}

impl http_body::Body for Watched {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Next> {
        let mut transfer = self.transfer.lock();
        let Some(body) = &mut transfer.body else {
            return Poll::Ready(Some(Err(
                "the client is too slow, and other requests are waiting".into(),
            )));
        };
        let next = Pin::new(body).poll_frame(cx);
        if let Some(since) = transfer.waits_since.take() {
            transfer.lag += since.elapsed();
        }
        let waits = match &next {
            Poll::Ready(Some(Ok(frame))) => {
                let seconds = frame.data_ref().map_or(0, Bytes::len) as f64 / BYTES_PER_SECOND_MIN;
                transfer.lag = transfer
                    .lag
                    .saturating_sub(Duration::from_secs_f64(seconds));
                self.direction == Direction::Download
            }
            Poll::Ready(_) => false,
            Poll::Pending => self.direction == Direction::Upload,
        };
        transfer.waits_since = waits.then(Instant::now);
        transfer.reader = waits.then(|| cx.waker().clone());
        drop(transfer);
        if waits && !self.is_listed {
            self.list();
        }
        next
    }

    fn is_end_stream(&self) -> bool {
        self.transfer
            .lock()
            .body
            .as_ref()
            .is_some_and(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.transfer
            .lock()
            .body
            .as_ref()
            .map(Body::size_hint)
            .unwrap_or_default()
    }
}

/// A body whose beginning is in memory.
pub(super) struct ReadAhead {
    data: Vec<u8>,
    /// What ended the reading.
    next: Option<Next>,
    rest: Body,
    /// The bytes of `data`.
    permit: Permit,
}

impl ReadAhead {
    pub(super) fn new(rest: Body, permit: Permit) -> Self {
        Self {
            data: Vec::new(),
            next: None,
            rest,
            permit,
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        matches!(self.next, Some(None))
    }

    /// Reads as much as it may. Cancelling loses nothing.
    ///
    /// # Errors
    /// That of the body.
    pub(super) async fn fill(&mut self) -> Result<(), BoxError> {
        while self.next.is_none() && self.data.len() < READ_AHEAD_BYTES {
            let frame = self.rest.frame().await.transpose()?;
            match frame.as_ref().and_then(Frame::data_ref) {
                Some(data) if self.permit.try_grow(data.len()) => self.data.extend_from_slice(data),
                _ => self.next = Some(frame.map(Ok)),
            }
        }
        Ok(())
    }
}

impl http_body::Body for ReadAhead {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Next> {
        let data = std::mem::take(&mut self.data);
        if !data.is_empty() {
            self.permit.shrink(data.len());
            return Poll::Ready(Some(Ok(Frame::data(data.into()))));
        }
        match &self.next {
            Some(None) => Poll::Ready(None),
            Some(_) => Poll::Ready(self.next.take().flatten()),
            None => Pin::new(&mut self.rest).poll_frame(cx),
        }
    }

    fn size_hint(&self) -> SizeHint {
        let next = self
            .next
            .iter()
            .flatten()
            .flatten()
            .find_map(Frame::data_ref);
        let read = (self.data.len() + next.map_or(0, Bytes::len)) as u64;
        let rest = self.rest.size_hint().exact();
        rest.map_or_else(SizeHint::new, |rest| {
            SizeHint::with_exact(rest.saturating_add(read))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::body::full;
    use euston_shares::{Pool, Tenant};
    use futures::stream;
    use http_body_util::StreamBody;

    #[tokio::test(start_paused = true)]
    async fn only_bodies_that_wait_for_their_clients_are_evicted() {
        let silent = || StreamBody::new(stream::pending()).boxed_unsync();
        let unread = || {
            let frames = stream::repeat_with(|| Ok(Frame::data(Bytes::from("a"))));
            StreamBody::new(frames).boxed_unsync()
        };
        let lag = Duration::from_secs(2);
        for (mut body, direction, expect) in [
            (silent(), Direction::Upload, 1),
            (full("sent"), Direction::Upload, 0),
            (unread(), Direction::Download, 1),
            (full("buffered"), Direction::Download, 0),
            (silent(), Direction::Download, 0),
        ] {
            let clients = Arc::new(SlowClients::default());
            clients.watch(&mut body, direction);
            let _ = futures::poll!(body.frame());
            assert_eq!(clients.evict(9, lag), 0);
            tokio::time::advance(lag).await;
            assert_eq!(clients.evict(9, lag), expect, "{direction:?}");
            let fails = matches!(futures::poll!(body.frame()), Poll::Ready(Some(Err(_))));
            assert_eq!(fails, expect == 1);
        }
    }

    #[tokio::test]
    async fn uploads_are_read_ahead_within_their_share_and_arrive_whole() {
        let (pool, mut all) = (Pool::new(64), Vec::new());
        for (namespace, expect) in [("greedy", 56), ("greedy", 0), ("quiet", 7)] {
            let frames = stream::iter((0..100_u8).map(|byte| Ok(Frame::data(vec![byte].into()))));
            let permit = pool.try_acquire(&Tenant::namespace(namespace), 0).unwrap();
            let mut body = ReadAhead::new(StreamBody::new(frames).boxed_unsync(), permit);
            body.fill().await.unwrap();
            assert_eq!(body.data.len(), expect);
            all.push(body);
        }
        for body in all {
            assert!(
                body.collect()
                    .await
                    .unwrap()
                    .to_bytes()
                    .into_iter()
                    .eq(0..100)
            );
        }
    }
}
