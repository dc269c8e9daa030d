//! The multiplexing shared by both transports: numbered bidirectional streams over one connection,
//! with back-pressure.
//!
//! A session holds an [`Inbox`] and an [`Outbox`] per stream. One task owns the connection, fills
//! the inboxes and sends the data from the outboxes. It closes the connection gracefully once all
//! outboxes are dropped.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::spdy::frame::Reset;
use crate::spdy::window::Windows;

/// The number of unread chunks per stream. When it is reached, reading stops on the whole
/// connection and TCP slows the peer, because stock SPDY peers have no flow control.
const INBOX_PIECES: usize = 4;
/// The number of unsent chunks per connection. When it is reached, writers wait.
const OUT_PIECES: usize = 16;
/// The maximum chunk size in either direction. Longer data is split, so that streams interleave.
const PIECE_BYTES_MAX: usize = 32 << 10;

/// The stream, or the whole connection, is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the client is gone")]
pub struct Gone;

/// An item in a connection's send queue.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Out {
    /// Accept a stream that the peer opened.
    Accept(u32),
    /// Reset a stream, with the SPDY draft's status code.
    Reset(u32, Reset),
    /// Data for a stream.
    Data(u32, Bytes),
    /// The end of a stream.
    Fin(u32),
    /// The session has read this many bytes of a stream.
    Consumed(u32, u32),
    /// The response to a ping.
    Pong(u32),
}

pub(crate) fn out_queue() -> (mpsc::Sender<Out>, mpsc::Receiver<Out>) {
    mpsc::channel(OUT_PIECES)
}

/// The sending end of an [`Inbox`].
#[derive(Debug)]
pub(crate) struct InboxSender {
    pieces: mpsc::Sender<Bytes>,
    reset: CancellationToken,
    ended: bool,
}

impl InboxSender {
    /// Queues data, waiting for room. Discards it if the inbox was dropped.
    pub(crate) async fn fill(&self, mut bytes: Bytes) {
        while !bytes.is_empty() {
            let piece = bytes.split_to(bytes.len().min(PIECE_BYTES_MAX));
            if self.pieces.send(piece).await.is_err() {
                return;
            }
        }
    }

    /// Ends the stream normally, after the peer closed it.
    pub(crate) fn end(mut self) {
        self.ended = true;
    }
}

impl Drop for InboxSender {
    fn drop(&mut self) {
        if !self.ended {
            self.reset.cancel();
        }
    }
}

/// What a client sends on one stream. As [`AsyncRead`] it ends where the stream does.
#[derive(Debug)]
pub struct Inbox {
    id: u32,
    pieces: mpsc::Receiver<Bytes>,
    left: Bytes,
    /// Receives the counts of consumed bytes, if the transport has flow control.
    consumed: Option<mpsc::WeakSender<Out>>,
    untold: u32,
    reset: CancellationToken,
}

/// The number of consumed bytes that triggers a window update: half of the initial window.
const TELL_AFTER: u32 = 32 << 10;

impl Inbox {
    /// The next bytes; `None` at the stream's end.
    ///
    /// # Errors
    /// [`Gone`] if the stream did not end, but was reset or lost with its connection.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Gone> {
        std::future::poll_fn(|cx| self.poll_next(cx)).await
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Gone>> {
        if !self.left.is_empty() {
            return Poll::Ready(Ok(Some(std::mem::take(&mut self.left))));
        }
        match self.pieces.poll_recv(cx) {
            Poll::Pending => Poll::Pending,
            Poll::Ready(None) if self.reset.is_cancelled() => Poll::Ready(Err(Gone)),
            Poll::Ready(None) => Poll::Ready(Ok(None)),
            Poll::Ready(Some(bytes)) => {
                self.tell(bytes.len());
                Poll::Ready(Ok(Some(bytes)))
            }
        }
    }

    fn tell(&mut self, bytes: usize) {
        let Some(out) = &self.consumed else { return };
        self.untold = self
            .untold
            .saturating_add(u32::try_from(bytes).unwrap_or(u32::MAX));
        if self.untold >= TELL_AFTER
            && let Some(out) = out.upgrade()
            // If the queue is full, the update is sent after the next read.
            && out.try_send(Out::Consumed(self.id, self.untold)).is_ok()
        {
            self.untold = 0;
        }
    }
}

impl AsyncRead for Inbox {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut bytes = match self.poll_next(cx) {
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Ok(None)) => return Poll::Ready(Ok(())),
            Poll::Ready(Err(gone)) => {
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionReset, gone)));
            }
            Poll::Ready(Ok(Some(bytes))) => bytes,
        };
        let taken = bytes.len().min(buf.remaining());
        buf.put_slice(&bytes[..taken]);
        bytes.advance(taken);
        self.left = bytes;
        Poll::Ready(Ok(()))
    }
}

/// What is sent to a client on one stream. The stream ends when it is dropped or finished.
#[derive(Debug)]
pub struct Outbox {
    id: u32,
    out: mpsc::Sender<Out>,
    windows: Option<Windows>,
    reset: CancellationToken,
    finished: bool,
}

impl Outbox {
    /// Sends bytes; waits until the connection, and the client's window, take them.
    ///
    /// # Errors
    /// When the client is gone.
    pub async fn send(&self, mut bytes: Bytes) -> Result<(), Gone> {
        while !bytes.is_empty() {
            let mut piece = bytes.len().min(PIECE_BYTES_MAX);
            if let Some(windows) = &self.windows {
                piece = tokio::select! {
                    biased;
                    () = self.reset.cancelled() => return Err(Gone),
                    () = self.out.closed() => return Err(Gone),
                    room = windows.take(self.id, piece) => room,
                };
            }
            self.put(Out::Data(self.id, bytes.split_to(piece))).await?;
        }
        Ok(())
    }

    /// Sends an empty message, if the transport has messages.
    ///
    /// # Errors
    /// When the client is gone.
    pub(crate) async fn greet(&self) -> Result<(), Gone> {
        self.put(Out::Data(self.id, Bytes::new())).await
    }

    /// Ends the stream, after what was sent before.
    ///
    /// # Errors
    /// When the client is gone.
    pub async fn finish(mut self) -> Result<(), Gone> {
        self.finished = true;
        self.put(Out::Fin(self.id)).await
    }

    /// Resolves when the client reset the stream, or is gone.
    pub async fn gone(&self) {
        tokio::select! {
            () = self.reset.cancelled() => {}
            () = self.out.closed() => {}
        }
    }

    async fn put(&self, out: Out) -> Result<(), Gone> {
        if self.reset.is_cancelled() {
            return Err(Gone);
        }
        self.out.send(out).await.map_err(|_| Gone)
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        if let Some(windows) = &self.windows {
            windows.forget(self.id);
        }
        if self.finished || self.reset.is_cancelled() {
            return;
        }
        if let Err(mpsc::error::TrySendError::Full(fin)) = self.out.try_send(Out::Fin(self.id))
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            // The FIN must not be lost, or the client would wait forever. There is at most one such
            // task per stream, and it ends with the connection.
            let out = self.out.clone();
            runtime.spawn(async move { out.send(fin).await });
        }
    }
}

/// Creates the ends of a stream. `windows` is set if the transport has flow control.
pub(crate) fn stream(
    id: u32,
    out: &mpsc::Sender<Out>,
    windows: Option<&Windows>,
) -> (InboxSender, Inbox, Outbox) {
    let (filling, pieces) = mpsc::channel(INBOX_PIECES);
    let reset = CancellationToken::new();
    let filler = InboxSender {
        pieces: filling,
        reset: reset.clone(),
        ended: false,
    };
    let inbox = Inbox {
        id,
        pieces,
        left: Bytes::new(),
        consumed: windows.map(|_| out.downgrade()),
        untold: 0,
        reset: reset.clone(),
    };
    let outbox = Outbox {
        id,
        out: out.clone(),
        windows: windows.cloned(),
        reset,
        finished: false,
    };
    (filler, inbox, outbox)
}
