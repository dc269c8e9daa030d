//! The datagrams that wait for a guest to read them.

use super::budget::Budget;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// The length of a socket's receive queue; further datagrams are dropped. Linux queues as many
/// small ones.
const QUEUE_MAX: usize = 256;
/// The same in bytes.
const QUEUE_BYTES_MAX: usize = 256 << 10;

/// A socket's receive queue.
pub(crate) struct ReceiveQueue {
    received: Mutex<Received>,
    budget: Arc<Budget>,
}

#[derive(Default)]
struct Received {
    queue: VecDeque<(SocketAddr, Bytes)>,
    bytes: usize,
    reader: Option<Waker>,
    /// The peer of a connected socket.
    peer: Option<SocketAddr>,
    /// A datagram to the peer found its port closed.
    refused: bool,
}

impl ReceiveQueue {
    pub(crate) fn new(budget: Arc<Budget>) -> Arc<Self> {
        Arc::new(Self {
            received: Mutex::default(),
            budget,
        })
    }

    /// Like an ICMP "port unreachable", this affects only a connected socket.
    pub(crate) fn refuse(&self) {
        let mut received = self.received.lock();
        received.refused = received.peer.is_some();
        let reader = received.reader.take();
        drop(received);
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    /// The peer of a connected socket.
    pub(crate) fn peer(&self) -> Option<SocketAddr> {
        self.received.lock().peer
    }

    pub(crate) fn connect(&self, peer: Option<SocketAddr>) {
        let mut received = self.received.lock();
        (received.peer, received.refused) = (peer, false);
    }

    /// Whether a datagram was refused since the last call.
    pub(crate) fn take_refused(&self) -> bool {
        std::mem::take(&mut self.received.lock().refused)
    }

    pub(crate) fn poll_receivable(&self, cx: &Context<'_>) -> Poll<()> {
        let mut received = self.received.lock();
        if !received.queue.is_empty() || received.refused {
            return Poll::Ready(());
        }
        received.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    pub(crate) fn pop(&self) -> Option<(SocketAddr, Bytes)> {
        let mut received = self.received.lock();
        let (from, bytes) = received.queue.pop_front()?;
        received.bytes -= bytes.len();
        self.budget.give_back(bytes.len());
        Some((from, bytes))
    }

    /// Queues a datagram, or drops it if there is no room.
    pub(crate) fn put(&self, from: SocketAddr, bytes: Bytes) {
        let mut received = self.received.lock();
        if received.queue.len() >= QUEUE_MAX
            || received.bytes + bytes.len() > QUEUE_BYTES_MAX
            || self.budget.is_used_up()
        {
            return;
        }
        self.budget.take(bytes.len());
        received.bytes += bytes.len();
        received.queue.push_back((from, bytes));
        let reader = received.reader.take();
        drop(received);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

impl Drop for ReceiveQueue {
    fn drop(&mut self) {
        self.budget.give_back(self.received.get_mut().bytes);
    }
}
