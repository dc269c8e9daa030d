//! The two directions of a connection as the streams of `wasi:io`.

use super::errno;
use super::net::Stream;
use crate::cpu::slice;
use async_trait::async_trait;
use bytes::Bytes;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use wasmtime_wasi::p2::{InputStream, OutputStream, Pollable, StreamError, StreamResult};

/// Bytes that a guest gets with one read, however many it asks for: they are copied into its memory.
const READ_BYTES_MAX: usize = 64 << 10;

/// Reads for a guest, and tells its meter if there was input.
pub(super) fn read(stream: &dyn Stream, max: usize) -> io::Result<Option<Bytes>> {
    let bytes = stream.read(max)?;
    if bytes.as_ref().is_some_and(|bytes| !bytes.is_empty()) {
        slice::record_input();
    }
    Ok(bytes)
}

/// The input stream. Dropping it shuts down the read side.
pub(super) struct Incoming(pub(super) Arc<dyn Stream>);

impl Drop for Incoming {
    fn drop(&mut self) {
        self.0.stop();
    }
}

#[async_trait]
impl Pollable for Incoming {
    async fn ready(&mut self) {
        poll_fn(|cx| self.0.poll_readable(cx)).await;
    }
}

#[async_trait]
impl InputStream for Incoming {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        match read(&*self.0, size.min(READ_BYTES_MAX)) {
            Ok(Some(bytes)) => Ok(bytes),
            Ok(None) => Err(StreamError::Closed),
            Err(error) => Err(failed(&error)),
        }
    }
}

/// The output stream. Dropping it shuts down the write side.
pub(super) struct Outgoing {
    stream: Arc<dyn Stream>,
    /// Bytes that the guest was told it may write.
    permitted: usize,
}

impl Outgoing {
    pub(super) fn new(stream: Arc<dyn Stream>) -> Self {
        Self {
            stream,
            permitted: 0,
        }
    }
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        self.stream.finish();
    }
}

#[async_trait]
impl Pollable for Outgoing {
    async fn ready(&mut self) {
        poll_fn(|cx| self.stream.poll_writable(cx)).await;
    }
}

#[async_trait]
impl OutputStream for Outgoing {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        let left = self.permitted.checked_sub(bytes.len());
        self.permitted =
            left.ok_or_else(|| StreamError::trap("write of more than check-write has permitted"))?;
        if bytes.is_empty() {
            return Ok(());
        }
        self.stream.write(bytes).map_err(|error| failed(&error))
    }

    /// Writes are not buffered here, so this only reports errors.
    fn flush(&mut self) -> StreamResult<()> {
        self.stream.room().map(drop).map_err(|error| failed(&error))
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        self.permitted = self.stream.room().map_err(|error| failed(&error))?;
        Ok(self.permitted)
    }
}

/// Wraps an OS error, so that guests can get its code from `wasi:sockets/network`.
fn failed(error: &io::Error) -> StreamError {
    match error.kind() {
        ErrorKind::BrokenPipe => StreamError::Closed,
        _ => StreamError::LastOperationFailed(io::Error::from(errno(error)).into()),
    }
}
