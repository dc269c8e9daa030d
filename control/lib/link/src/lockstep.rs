//! A link whose ends send one frame in turn. It needs no task of its own.

use bytes::{Bytes, BytesMut};
use std::io::{self, ErrorKind};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

type Framing = crate::Framing<0, 4096>;

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// One end. The caller applies timeouts, and drops it after an error or a cancelled call.
pub struct Lockstep {
    stream: Box<dyn Stream>,
    input: BytesMut,
}

impl Lockstep {
    /// Takes a link's connection.
    pub fn new(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Self {
        Self {
            stream: Box::new(stream),
            input: BytesMut::new(),
        }
    }

    /// Sends a frame.
    pub async fn send(&mut self, payload: &[u8]) -> io::Result<()> {
        let mut frame = BytesMut::with_capacity(Framing::HEADER_BYTES + payload.len());
        Framing::put(&mut frame, |frame| {
            frame.extend_from_slice(payload);
            []
        });
        self.stream.write_all(&frame).await?;
        self.stream.flush().await
    }

    /// Receives a frame of at most `max` bytes.
    pub async fn receive(&mut self, max: usize) -> io::Result<Bytes> {
        loop {
            if let Some(([], payload)) = Framing::split(&mut self.input, max)? {
                return Ok(payload.freeze());
            }
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
    }
}
