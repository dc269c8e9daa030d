//! Coalesces a connection's responses into few writes.
//!
//! One write of the store, or one event with many watchers, completes many calls of a connection
//! together. The first would wake the connection, which would run next and write that response
//! alone. HTTP/2 also passes every response of more than a few hundred bytes to the kernel
//! separately. So a connection is polled after all ready tasks, and its output is buffered until it
//! is idle. A thousand watchers on ten connections then cost ten writes, and ten wake-ups of their
//! clients.

use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The most bytes that are buffered. Larger writes pass through without a copy.
const GATHERED_BYTES: usize = 64 << 10;
/// The buffer capacity that a connection retains, enough for a busy one.
const KEPT_BYTES: usize = 16 << 10;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// A byte stream that buffers writes until [`CoalescingConnection`] flushes them.
pub(crate) struct BufferedStream<I>(Arc<Mutex<WriteBuffer<I>>>);

struct WriteBuffer<I> {
    io: I,
    waiting: Vec<u8>,
    /// How much of `waiting` is written.
    written: usize,
}

impl<I> BufferedStream<I> {
    pub(crate) fn new(io: I) -> Self {
        Self(Arc::new(Mutex::new(WriteBuffer {
            io,
            waiting: Vec::new(),
            written: 0,
        })))
    }

    /// The same stream, for [`CoalescingConnection`].
    pub(crate) fn share(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<I: AsyncWrite + Unpin> WriteBuffer<I> {
    /// Writes what was gathered.
    fn poll_write_out(&mut self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.waiting.len() {
            let rest = &self.waiting[self.written..];
            match ready!(Pin::new(&mut self.io).poll_write(task, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.written += written,
            }
        }
        if self.written > 0 {
            self.written = 0;
            self.waiting.clear();
            self.waiting.shrink_to(KEPT_BYTES);
        }
        // TLS has a buffer of its own.
        Pin::new(&mut self.io).poll_flush(task)
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for BufferedStream<I> {
    fn poll_read(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().io).poll_read(task, buffer)
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for BufferedStream<I> {
    fn poll_write(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(task, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut gathered = self.0.lock();
        let bytes = pieces.iter().map(|piece| piece.len()).sum();
        if gathered.waiting.len() + bytes > GATHERED_BYTES {
            ready!(gathered.poll_write_out(task))?;
            if bytes > GATHERED_BYTES {
                return Pin::new(&mut gathered.io).poll_write_vectored(task, pieces);
            }
        }
        for piece in pieces {
            gathered.waiting.extend_from_slice(piece);
        }
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Does nothing: [`CoalescingConnection`] flushes once for all buffered writes.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut gathered = self.0.lock();
        ready!(gathered.poll_write_out(task))?;
        Pin::new(&mut gathered.io).poll_shutdown(task)
    }
}

/// Drives a connection over a [`BufferedStream`].
pub(crate) struct CoalescingConnection<C: Future, I> {
    pub(crate) connection: C,
    io: BufferedStream<I>,
    has_waited: bool,
    /// The connection's result, kept while its last output is written.
    ended: Option<C::Output>,
}

impl<C: Future, I> CoalescingConnection<C, I> {
    pub(crate) fn new(connection: C, io: BufferedStream<I>) -> Self {
        Self {
            connection,
            io,
            has_waited: false,
            ended: None,
        }
    }
}

impl<C, E, I> Future for CoalescingConnection<C, I>
where
    C: Future<Output = Result<(), E>> + Unpin,
    E: Into<Error> + Unpin,
    I: AsyncWrite + Unpin,
{
    type Output = Result<(), Error>;

    fn poll(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        this.has_waited = !this.has_waited;
        if this.has_waited {
            // Yield, so that all ready tasks run first.
            task.waker().wake_by_ref();
            return Poll::Pending;
        }
        if this.ended.is_none()
            && let Poll::Ready(ended) = Pin::new(&mut this.connection).poll(task)
        {
            this.ended = Some(ended);
        }
        ready!(this.io.0.lock().poll_write_out(task))?;
        match this.ended.take() {
            Some(ended) => Poll::Ready(ended.map_err(Into::into)),
            None => Poll::Pending,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn what_is_written_while_a_connection_is_polled_leaves_at_once_when_it_rests() {
        let (near, mut far) = duplex(1 << 20);
        let io = BufferedStream::new(near);
        let mut writing = io.share();
        let (go_on, mut told) = tokio::sync::mpsc::channel::<()>(1);
        let connection = Box::pin(async move {
            writing.write_all(b"one, ").await?;
            writing.flush().await?;
            writing.write_all(b"two, ").await?;
            writing.flush().await?;
            told.recv().await;
            writing.write_all(b"three").await?;
            writing.shutdown().await
        });
        let mut together = CoalescingConnection::new(connection, io);
        let mut found = [0; 64];
        assert!(poll!(&mut together).is_pending(), "others go first");
        assert!(poll!(Box::pin(far.read(&mut found))).is_pending());
        assert!(poll!(&mut together).is_pending());
        let read = far.read(&mut found).await.unwrap();
        assert_eq!(&found[..read], b"one, two, ");
        go_on.send(()).await.unwrap();
        together.await.unwrap();
        let read = far.read(&mut found).await.unwrap();
        assert_eq!(&found[..read], b"three");
        assert_eq!(far.read(&mut found).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn every_byte_arrives_in_order_however_slowly_it_is_taken() {
        let (near, mut far) = duplex(1000);
        let io = BufferedStream::new(near);
        let mut writing = io.share();
        let sizes = [
            1,
            300,
            GATHERED_BYTES,
            7,
            3 * GATHERED_BYTES,
            20_000,
            50_000,
        ];
        let len: usize = sizes.iter().sum();
        let all: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
        let sent = all.clone();
        let connection = Box::pin(async move {
            let mut rest = &sent[..];
            for size in sizes {
                let (piece, after) = rest.split_at(size);
                writing.write_all(piece).await?;
                writing.flush().await?;
                rest = after;
            }
            // Buffered output must be written even without a shutdown.
            io::Result::Ok(())
        });
        let sending = tokio::spawn(async move {
            let done = CoalescingConnection::new(connection, io).await;
            done.map_err(|error| error.to_string())
        });
        let mut found = vec![0; all.len()];
        far.read_exact(&mut found).await.unwrap();
        assert!(found == all);
        sending.await.unwrap().unwrap();
    }
}
