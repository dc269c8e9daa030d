//! The bodies of objects as WASI streams.

use super::storage::{BlobContent, BlobName, BlobUpload, Blobstore};
use crate::limits::{MemoryAccounts, Reservation};
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use tokio::io::{AsyncRead, ReadBuf};
use wasmtime_wasi::p2::{OutputStream, Pollable, StreamError, StreamResult};

/// Bytes of one write, which the host buffers until the storage has taken them.
pub(super) const WRITE_BYTES_MAX: usize = 64 << 10;

/// What an open value holds: one of the store's permits, and the charge for the storage's buffer.
pub(super) struct Transfer {
    _permit: super::storage::OpenPermit,
    accounts: MemoryAccounts,
    buffer_bytes: u64,
    bytes: u64,
    buffer: Option<Reservation>,
}

impl Transfer {
    pub(super) fn new(store: &Blobstore, accounts: MemoryAccounts) -> io::Result<Self> {
        Ok(Self {
            _permit: store.permit()?,
            accounts,
            buffer_bytes: store.storage.buffer_bytes(),
            bytes: 0,
            buffer: None,
        })
    }

    /// Counts bytes, and charges the buffer once they exceed a single write. The permits bound smaller buffers.
    pub(super) fn add(&mut self, bytes: u64) -> io::Result<()> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > WRITE_BYTES_MAX as u64 && self.buffer_bytes > 0 && self.buffer.is_none() {
            let reserved = self.accounts.reserve(self.buffer_bytes);
            self.buffer = Some(reserved.map_err(|error| io::Error::other(error.to_string()))?);
        }
        Ok(())
    }
}

/// A range of an object.
pub struct Reader {
    pub(super) content: BlobContent,
    _transfer: Transfer,
}

impl Reader {
    /// The end is inclusive.
    pub(super) async fn open(
        store: &Blobstore,
        accounts: MemoryAccounts,
        name: BlobName,
        start: u64,
        end: u64,
    ) -> io::Result<Self> {
        if start > end {
            let why = format!("the range starts at {start}, after its end {end}");
            return Err(io::Error::other(why));
        }
        let mut transfer = Transfer::new(store, accounts)?;
        let content = store
            .storage
            .read(name, start..end.saturating_add(1))
            .await?;
        transfer.add(content.size)?;
        Ok(Self {
            content,
            _transfer: transfer,
        })
    }
}

impl AsyncRead for Reader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.content.bytes.as_mut().poll_read(cx, buffer)
    }
}

pub(super) type Upload = (Box<dyn BlobUpload>, Transfer);

enum State {
    Idle(Upload),
    Writing(BoxFuture<'static, io::Result<Upload>>),
    /// After an error, or after `finish`.
    Closed(String),
}

impl State {
    /// Completes the write in progress.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), String>> {
        if let Self::Writing(write) = self {
            *self = match ready!(write.as_mut().poll(cx)) {
                Ok(upload) => Self::Idle(upload),
                Err(error) => Self::Closed(error.to_string()),
            };
        }
        Poll::Ready(match self {
            Self::Closed(error) => Err(error.clone()),
            _ => Ok(()),
        })
    }

    /// Closes the state, and returns the upload if it was idle.
    fn take(&mut self) -> Result<Upload, String> {
        let finished = Self::Closed("the value is finished".to_owned());
        let error = match std::mem::replace(self, finished) {
            Self::Idle(upload) => return Ok(upload),
            Self::Writing(_) => "a write is in progress".to_owned(),
            Self::Closed(error) => error,
        };
        *self = Self::Closed(error.clone());
        Err(error)
    }
}

/// An upload, shared by the outgoing value and its stream. The first error is final.
#[derive(Clone)]
pub(super) struct Writer(Arc<Mutex<State>>);

impl Writer {
    pub(super) fn new(upload: Result<Upload, String>) -> Self {
        let state = upload.map_or_else(State::Closed, State::Idle);
        Self(Arc::new(Mutex::new(state)))
    }

    pub(super) async fn flushed(&self) -> Result<(), String> {
        poll_fn(|cx| self.0.lock().poll_flush(cx)).await
    }

    /// Waits for all writes, and makes later ones fail.
    pub(super) async fn close(&self) -> Result<Upload, String> {
        self.flushed().await?;
        self.0.lock().take()
    }
}

fn failed(message: String) -> StreamError {
    StreamError::LastOperationFailed(wasmtime::Error::msg(message))
}

#[async_trait]
impl Pollable for Writer {
    async fn ready(&mut self) {
        // The next operation reports an error.
        let _ = self.flushed().await;
    }
}

impl OutputStream for Writer {
    fn check_write(&mut self) -> StreamResult<usize> {
        let mut cx = Context::from_waker(Waker::noop());
        match self.0.lock().poll_flush(&mut cx) {
            Poll::Ready(result) => result.map(|()| WRITE_BYTES_MAX).map_err(failed),
            Poll::Pending => Ok(0),
        }
    }

    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        if bytes.len() > self.check_write()? {
            return Err(StreamError::trap(
                "write exceeds what check-write permitted",
            ));
        }
        let (mut upload, mut transfer) = self.0.lock().take().map_err(failed)?;
        *self.0.lock() = State::Writing(Box::pin(async move {
            transfer.add(bytes.len() as u64)?;
            upload.write(bytes).await?;
            Ok((upload, transfer))
        }));
        // Starts the write. Later calls continue it.
        self.flush()
    }

    fn flush(&mut self) -> StreamResult<()> {
        self.check_write().map(drop)
    }
}
