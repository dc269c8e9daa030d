//! A transport with a read buffer, for the MySQL, Redis and MQTT codecs.

use crate::{Error, Transport};
use bytes::{BufMut, BytesMut};
use futures::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const READ_BYTES: usize = 16 << 10;

pub(crate) struct Wire {
    pub(crate) transport: Box<dyn Transport>,
    pub(crate) buffer: BytesMut,
    /// The buffer has held a large message since it was allocated.
    grown: bool,
}

impl Wire {
    pub(crate) fn new(transport: Box<dyn Transport>) -> Self {
        Self {
            transport,
            buffer: BytesMut::new(),
            grown: false,
        }
    }

    pub(crate) async fn send(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.transport.write_all(bytes).await?;
        Ok(self.transport.flush().await?)
    }

    /// Appends to the buffer and returns the new bytes. Cancel-safe.
    pub(crate) async fn fill(&mut self) -> Result<&[u8], Error> {
        let before = self.buffer.len();
        self.grown |= before > READ_BYTES;
        self.buffer.reserve(READ_BYTES);
        match self
            .transport
            .read_buf(&mut (&mut self.buffer).limit(READ_BYTES))
            .await?
        {
            0 => Err(Error::Connection("the server closed the connection".into())),
            _ => Ok(&self.buffer[before..]),
        }
    }

    /// Frees the space that a large message needed, which no limit counts after the call.
    pub(crate) fn shrink(&mut self) {
        if std::mem::take(&mut self.grown) {
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
    }

    /// Whether the connection is open and has no unread data.
    pub(crate) fn is_quiet(&mut self) -> bool {
        self.buffer.is_empty()
            && tokio::task::unconstrained(self.fill())
                .now_or_never()
                .is_none()
    }
}
