//! Frames on a link: a length of 4 bytes, big-endian, and a message. An empty frame is a keep-alive.

use crate::config::Wire;
use bytes::{Buf, Bytes, BytesMut};
use euston_databases::Charge;
use prost::Message;
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};

/// Above the largest request and the largest result, which have 128 MiB.
const FRAME_BYTES_MAX: usize = 160 << 20;
const BUFFER_BYTES: usize = 16 << 10;
/// The interval between keep-alives, and between checks for them.
const TICK: Duration = Duration::from_millis(250);

/// A frame to send.
pub(crate) struct Frame {
    message: Vec<u8>,
    /// Its memory stays charged until it is sent.
    _charge: Option<Charge>,
}

impl Frame {
    pub(crate) fn new(message: &impl Message, charge: Option<Charge>) -> Self {
        Self {
            message: message.encode_to_vec(),
            _charge: charge,
        }
    }
}

/// Sends the frames of `outgoing` and passes each received message to `receive`, until the link fails.
pub(crate) async fn exchange(
    wire: Box<dyn Wire>,
    outgoing: mpsc::Receiver<Frame>,
    silence_timeout: Duration,
    receive: impl FnMut(Bytes) -> io::Result<()>,
) -> io::Error {
    let (reader, writer) = tokio::io::split(wire);
    let Err(error) = tokio::select! {
        ended = read(reader, silence_timeout, receive) => ended,
        ended = write(writer, outgoing) => ended,
    };
    error
}

/// Silence is counted in checks, not by the clock: after a pause of this process, what has arrived is read first.
async fn read(
    mut reader: impl AsyncRead + Unpin,
    silence_timeout: Duration,
    mut receive: impl FnMut(Bytes) -> io::Result<()>,
) -> io::Result<Infallible> {
    let mut checks = interval(TICK);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut buffer, mut silence) = (BytesMut::new(), Duration::ZERO);
    loop {
        buffer.reserve(BUFFER_BYTES / 4);
        tokio::select! {
            biased;
            count = reader.read_buf(&mut buffer) => {
                if count? == 0 {
                    return Err(io::Error::new(ErrorKind::UnexpectedEof, "the connection was closed"));
                }
                silence = Duration::ZERO;
            }
            _ = checks.tick() => {
                silence += TICK;
                if silence >= silence_timeout {
                    return Err(io::Error::new(ErrorKind::TimedOut, "it does not respond"));
                }
            }
        }
        while let Some(message) = split(&mut buffer)? {
            if message.len() > BUFFER_BYTES * 4 {
                // Frees the large allocation.
                buffer = BytesMut::from(&buffer[..]);
            }
            if !message.is_empty() {
                receive(message)?;
            }
        }
    }
}

/// Takes the first message out of `buffer`, if it is complete.
pub(crate) fn split(buffer: &mut BytesMut) -> io::Result<Option<Bytes>> {
    let Some((length, rest)) = buffer.split_first_chunk() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(*length) as usize;
    if length > FRAME_BYTES_MAX {
        return Err(io::Error::new(
            ErrorKind::InvalidData,
            "a frame is too large",
        ));
    }
    if rest.len() < length {
        return Ok(None);
    }
    buffer.advance(size_of::<u32>());
    Ok(Some(buffer.split_to(length).freeze()))
}

async fn write(
    writer: impl AsyncWrite + Unpin,
    mut outgoing: mpsc::Receiver<Frame>,
) -> io::Result<Infallible> {
    let mut writer = BufWriter::with_capacity(BUFFER_BYTES, writer);
    let mut keep_alives = interval(TICK);
    keep_alives.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some(first) = outgoing.recv() => {
                let mut next = Some(first);
                while let Some(frame) = next {
                    writer.write_u32(frame.message.len() as u32).await?;
                    writer.write_all(&frame.message).await?;
                    next = outgoing.try_recv().ok();
                }
            }
            _ = keep_alives.tick() => writer.write_u32(0).await?,
        }
        writer.flush().await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn an_idle_link_stays_open_until_its_peer_is_silent() {
        let limit = Duration::from_millis(1500);
        let end = |wire| exchange(Box::new(wire), mpsc::channel(1).1, limit, |_| Ok(()));
        let (near, far) = tokio::io::duplex(1024);
        let (mut near, mut far) = (Box::pin(end(near)), Box::pin(end(far)));
        let both = futures::future::select(&mut near, &mut far);
        assert!(timeout(limit * 10, both).await.is_err());
        let error = timeout(limit + TICK, near).await.unwrap();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
    }
}
