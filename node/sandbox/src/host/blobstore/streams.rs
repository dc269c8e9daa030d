//! The bodies of objects as WASI streams.

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, Take};
use tokio::sync::OwnedSemaphorePermit;
use wasmtime_wasi::p2::{OutputStream, Pollable, StreamError, StreamResult};

/// Bytes of one write, which the host buffers until the disk has taken them.
const WRITE_BYTES_MAX: usize = 64 << 10;

/// A range of an object.
pub struct Reader {
    pub(super) range: Take<File>,
    pub(super) _permit: OwnedSemaphorePermit,
}

impl AsyncRead for Reader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.range).poll_read(cx, buffer)
    }
}

/// The file of an upload, shared by the outgoing value and its stream. The first error is final.
#[derive(Clone)]
pub(super) struct Writer(Arc<Mutex<Result<(File, OwnedSemaphorePermit), String>>>);

impl Writer {
    pub(super) fn new(file: Result<(File, OwnedSemaphorePermit), String>) -> Self {
        Self(Arc::new(Mutex::new(file)))
    }

    fn poll<T>(
        &self,
        operation: impl FnOnce(Pin<&mut File>) -> Poll<io::Result<T>>,
    ) -> Poll<Result<T, String>> {
        let mut state = self.0.lock();
        let (file, _) = state.as_mut().map_err(|error| error.clone())?;
        let result = ready!(operation(Pin::new(file))).map_err(|error| error.to_string());
        if let Err(error) = &result {
            *state = Err(error.clone());
        }
        Poll::Ready(result)
    }

    async fn flushed(&self) -> Result<(), String> {
        poll_fn(|cx| self.poll(|file| file.poll_flush(cx))).await
    }

    /// Waits for all writes, and makes later ones fail.
    pub(super) async fn close(&self) -> Result<(), String> {
        self.flushed().await?;
        *self.0.lock() = Err("the value is finished".to_owned());
        Ok(())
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
        match self.poll(|file| file.poll_flush(&mut Context::from_waker(Waker::noop()))) {
            Poll::Ready(result) => result.map(|()| WRITE_BYTES_MAX).map_err(failed),
            Poll::Pending => Ok(0),
        }
    }

    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        let permitted = &bytes[..bytes.len().min(WRITE_BYTES_MAX)];
        // An idle file copies the bytes and writes them in the background.
        match self.poll(|file| file.poll_write(&mut Context::from_waker(Waker::noop()), permitted))
        {
            Poll::Ready(Ok(written)) if written == bytes.len() => Ok(()),
            Poll::Ready(Err(error)) => Err(failed(error)),
            _ => Err(StreamError::trap(
                "write exceeds what check-write permitted",
            )),
        }
    }

    fn flush(&mut self) -> StreamResult<()> {
        self.check_write().map(drop)
    }
}
