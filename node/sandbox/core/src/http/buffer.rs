//! A whole body on the host, for guests that cannot stream. It counts towards the container's memory limit.

use crate::limits::{MemoryAccounts, OutOfMemory, Reservation};
use bytes::Bytes;
use http_body_util::BodyExt;
use std::fmt::Display;

/// The largest body that is held, which is also Spin's limit.
pub(crate) const BODY_BYTES_MAX: u64 = 128 << 20;

/// Completes a sentence about the body.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BufferError {
    #[error("is larger than {0} bytes, the limit of this container")]
    TooLarge(u64),
    #[error("does not fit: {0}")]
    NoMemory(#[from] OutOfMemory),
    #[error("was interrupted: {0}")]
    Interrupted(String),
}

pub(crate) struct Buffer {
    bytes: Vec<u8>,
    bytes_max: u64,
    accounts: MemoryAccounts,
    /// Together, the capacity of `bytes`.
    reserved: Vec<Reservation>,
}

impl Buffer {
    /// It also takes at most half of the container's memory, since the guest needs as much for its own copy.
    pub(crate) fn new(accounts: MemoryAccounts, bytes_max: u64) -> Self {
        Self {
            bytes: Vec::new(),
            bytes_max: bytes_max.min(accounts.container.limit() / 2),
            accounts,
            reserved: Vec::new(),
        }
    }

    pub(crate) fn push(&mut self, more: &[u8]) -> Result<(), BufferError> {
        let (length, capacity) = (self.bytes.len() + more.len(), self.bytes.capacity());
        if length as u64 > self.bytes_max {
            return Err(BufferError::TooLarge(self.bytes_max));
        }
        if length > capacity {
            let grown = (2 * capacity as u64).clamp(length as u64, self.bytes_max);
            self.reserved
                .push(self.accounts.reserve(grown - capacity as u64)?);
            self.bytes.reserve_exact(grown as usize - self.bytes.len());
        }
        self.bytes.extend_from_slice(more);
        Ok(())
    }

    /// Reads a body to its end. Trailers are dropped.
    pub(crate) async fn fill<B>(mut self, mut body: B) -> Result<Self, BufferError>
    where
        B: http_body::Body<Data = Bytes, Error: Display> + Unpin,
    {
        if body.size_hint().lower() > self.bytes_max {
            return Err(BufferError::TooLarge(self.bytes_max));
        }
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| BufferError::Interrupted(error.to_string()))?;
            self.push(frame.data_ref().map_or(&[], |data| &data[..]))?;
        }
        Ok(self)
    }

    /// The bytes, which count until the last of them is dropped.
    pub(crate) fn into_bytes(self) -> Bytes {
        Bytes::from_owner(self)
    }

    /// The bytes, and what makes them count.
    pub(crate) fn into_parts(self) -> (Vec<u8>, Vec<Reservation>) {
        (self.bytes, self.reserved)
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
