//! One end of a connection.

use super::budget::Budget;
use super::exchange::{Exchange, Side};
use super::pipe::Pipe;
use bytes::Bytes;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// One end of a connection, with two directions that end independently. Dropping it ends both, like
/// closing a socket.
///
/// Guests use its non-blocking calls and poll methods; one task may wait for each direction. Other
/// code uses it as a tokio stream.
pub struct Stream {
    local: SocketAddr,
    peer: SocketAddr,
    inward: Arc<Pipe>,
    pub(crate) outward: Arc<Pipe>,
    /// Dropped when the connection closes.
    guards: Vec<Box<dyn Send + Sync>>,
}

impl Stream {
    /// Creates both ends of a connection. Buffered data counts against its reader's budget.
    pub(crate) fn pair(
        client: (SocketAddr, &Arc<Budget>),
        server: (SocketAddr, &Arc<Budget>),
    ) -> (Self, Self) {
        let to_client = Pipe::new(client.1.clone());
        let to_server = Pipe::new(server.1.clone());
        let near = Self {
            local: client.0,
            peer: server.0,
            inward: to_client.clone(),
            outward: to_server.clone(),
            guards: Vec::new(),
        };
        let far = Self {
            local: server.0,
            peer: client.0,
            inward: to_server,
            outward: to_client,
            guards: Vec::new(),
        };
        (near, far)
    }

    /// Reports `peer`, a Service's address, as the remote address.
    pub(crate) fn with_peer(mut self, peer: SocketAddr) -> Self {
        self.peer = peer;
        self
    }

    /// Keeps `guard` until this end is dropped.
    pub(crate) fn holding(mut self, guard: impl Send + Sync + 'static) -> Self {
        self.guards.push(Box::new(guard));
        self
    }

    /// Makes the server's pod wait for its replies to this client before it stops.
    pub(crate) fn awaiting_replies(self, server: &Arc<Budget>) -> Self {
        let exchange = Exchange::new(server.clone());
        self.outward.report_to(exchange.clone(), Side::Client);
        self.inward.report_to(exchange, Side::Server);
        self
    }

    /// Both directions, so that the caller can reset them later.
    pub(crate) fn pipes(&self) -> [Weak<Pipe>; 2] {
        [&self.inward, &self.outward].map(Arc::downgrade)
    }

    /// The address of this end.
    pub fn local(&self) -> SocketAddr {
        self.local
    }

    /// The address of the other end.
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Ready when [`Stream::read`] has data, the end of the stream, or an error.
    pub fn poll_readable(&self, cx: &Context<'_>) -> Poll<()> {
        self.inward.poll_readable(cx)
    }

    /// Reads at most `max` bytes. The result is empty if none are available, and `None` at the end
    /// of the stream.
    ///
    /// # Errors
    /// `ConnectionReset` if the other side reset the connection.
    pub fn read(&self, max: usize) -> io::Result<Option<Bytes>> {
        self.inward.read(max)
    }

    /// Shuts down the read side.
    pub fn stop(&self) {
        self.inward.stop();
    }

    /// Ready when there is room to write, or when there never will be.
    pub fn poll_writable(&self, cx: &Context<'_>) -> Poll<()> {
        self.outward.poll_writable(cx)
    }

    /// Ready when the other side has stopped reading. Do not wait for this and for room at the same
    /// time.
    pub(super) fn poll_stopped(&self, cx: &Context<'_>) -> Poll<()> {
        self.outward.poll_stopped(cx)
    }

    /// Bytes that may be written now.
    ///
    /// # Errors
    /// `BrokenPipe` when the other side reads no more, or this one has finished.
    pub fn room(&self) -> io::Result<usize> {
        self.outward.room()
    }

    /// Writes bytes for which there was room.
    ///
    /// # Errors
    /// As [`Stream::room`].
    pub fn write(&self, bytes: Bytes) -> io::Result<()> {
        self.outward.write(bytes)
    }

    /// Shuts down the write side. The other side reads to the end and may still write.
    pub fn finish(&self) {
        self.outward.finish();
    }

    /// Resets the connection in both directions.
    pub fn reset(&self) {
        self.outward.break_off();
        self.inward.break_off();
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.finish();
        self.stop();
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buffer.remaining() == 0 {
            return Poll::Ready(Ok(()));
        }
        ready!(self.inward.poll_readable(cx));
        if let Some(bytes) = self.read(buffer.remaining())? {
            buffer.put_slice(&bytes);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.outward.poll_writable(cx));
        let length = self.room()?.min(buffer.len());
        if length == 0 && !buffer.is_empty() {
            // The pod's other connections used up the budget since the poll.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.write(Bytes::copy_from_slice(&buffer[..length]))?;
        Poll::Ready(Ok(length))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.finish();
        Poll::Ready(Ok(()))
    }
}
