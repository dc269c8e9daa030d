//! Frames on a link: a length of 4 bytes, big-endian, and a message. An empty frame is a keep-alive.

use crate::config::Wire;
use bytes::{Bytes, BytesMut};
use euston_databases::Charge;
use prost::Message;
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt, BufWriter};
use tokio::sync::mpsc;

type Framing = euston_link::Framing<0, { 4 << 10 }>;

/// Above the largest request and the largest result, which have 128 MiB.
const FRAME_BYTES_MAX: usize = 160 << 20;
const BUFFER_BYTES: usize = 16 << 10;
/// The interval between keep-alives, and between checks for them.
const TICK: Duration = Duration::from_millis(250);

/// A frame to send.
pub(crate) struct Frame {
    bytes: BytesMut,
    /// Its memory stays charged until it is sent.
    _charge: Option<Charge>,
}

impl Frame {
    pub(crate) fn new(message: &impl Message, charge: Option<Charge>) -> Self {
        let mut bytes = BytesMut::with_capacity(Framing::HEADER_BYTES + message.encoded_len());
        Framing::put(&mut bytes, |out| {
            message.encode_raw(out);
            []
        });
        Self {
            bytes,
            _charge: charge,
        }
    }
}

/// Sends the frames of `outgoing` and passes each received message to `receive`, until the link fails.
pub(crate) async fn exchange(
    wire: Box<dyn Wire>,
    (sender, outgoing): (mpsc::Sender<Frame>, mpsc::Receiver<Frame>),
    silence_timeout: Duration,
    mut receive: impl FnMut(Bytes) -> io::Result<()>,
) -> io::Error {
    let (reader, writer) = tokio::io::split(wire);
    let keep_alive = || {
        if sender.capacity() == sender.max_capacity() {
            let _ = sender.try_send(Frame::new(&(), None));
        }
    };
    let reading = euston_link::read(reader, (TICK, silence_timeout), keep_alive, |buffer| {
        while let Some(message) = split(buffer)? {
            if !message.is_empty() {
                receive(message)?;
            }
        }
        Ok(())
    });
    let ended = tokio::select! {
        ended = reading => ended,
        ended = write(writer, outgoing) => ended,
    };
    let closed = || io::Error::new(ErrorKind::UnexpectedEof, "the connection was closed");
    ended.err().unwrap_or_else(closed)
}

/// Takes the first message out of `buffer`, if it is complete.
pub(crate) fn split(buffer: &mut BytesMut) -> io::Result<Option<Bytes>> {
    Ok(Framing::split(buffer, FRAME_BYTES_MAX)?.map(|([], message)| message.freeze()))
}

async fn write(to: impl AsyncWrite + Unpin, mut outgoing: mpsc::Receiver<Frame>) -> io::Result<()> {
    let mut writer = BufWriter::with_capacity(BUFFER_BYTES, to);
    while let Some(frame) = outgoing.recv().await {
        writer.write_all(&frame.bytes).await?;
        if outgoing.is_empty() {
            writer.flush().await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::timeout;

    #[test]
    fn frames_have_the_released_bytes() {
        assert_eq!(*Frame::new(&(), None).bytes, [0; 4]);
        assert_eq!(*Frame::new(&7_u32, None).bytes, [0, 0, 0, 2, 8, 7]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_link_stays_open_until_its_peer_is_silent() {
        let limit = Duration::from_millis(1500);
        let end = |wire| exchange(Box::new(wire), mpsc::channel(1), limit, |_| Ok(()));
        let (near, far) = tokio::io::duplex(1024);
        let (mut near, mut far) = (Box::pin(end(near)), Box::pin(end(far)));
        let both = futures::future::select(&mut near, &mut far);
        assert!(timeout(limit * 10, both).await.is_err());
        let error = timeout(limit + TICK, near).await.unwrap();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
    }
}
