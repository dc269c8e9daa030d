//! Bounds on what `tokio-postgres` reads. The library buffers messages of any size, keeps every server
//! parameter, and looks up nested types by recursion, with one round trip per level.

use crate::{Charge, Error, Transport};
use parking_lot::Mutex;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Round trips of one call. A statement takes two, and up to two more per user-defined type.
pub(super) const ROUND_TRIPS_MAX: usize = 128;

const PARAMETER_STATUS: u8 = b'S';
/// Host memory of a server parameter besides its text.
const PARAMETER_BYTES: usize = 128;

/// The usage of the current call.
pub(super) struct Meter {
    /// Bytes that were read and not yet returned as rows.
    pub(super) buffered: Charge,
    pub(super) round_trips: usize,
    /// Memory that the library may keep for the rest of the session. Carried over between calls.
    pub(super) retained: usize,
    /// The limit that failed a read.
    pub(super) exceeded: Option<Error>,
    awaits_response: bool,
}

impl Meter {
    fn new(buffered: Charge) -> Self {
        Self {
            buffered,
            round_trips: 0,
            retained: 0,
            exceeded: None,
            awaits_response: false,
        }
    }

    /// Begins a call and returns the usage of the previous one.
    pub(super) fn restart(&mut self, buffered: Charge) -> Self {
        let next = Self {
            retained: self.retained,
            ..Self::new(buffered)
        };
        std::mem::replace(self, next)
    }

    fn record_read(&mut self, bytes: usize, retained: usize) -> Result<(), Error> {
        self.retained += retained;
        self.round_trips += usize::from(std::mem::take(&mut self.awaits_response));
        if self.round_trips > ROUND_TRIPS_MAX {
            return Err(Error::Connection(
                "the statement uses too many user-defined types".into(),
            ));
        }
        self.buffered.grow(bytes + retained)
    }
}

/// The position within the server's messages, each a tag, a length and a body.
#[derive(Default)]
pub(super) struct Framing {
    header: Vec<u8>,
    body_left: usize,
}

impl Framing {
    /// Advances over `bytes` and returns the memory of the server parameters that begin in them.
    fn scan(&mut self, mut bytes: &[u8]) -> usize {
        let mut retained = 0;
        loop {
            let skipped = self.body_left.min(bytes.len());
            self.body_left -= skipped;
            let Some((byte, rest)) = bytes[skipped..].split_first() else {
                return retained;
            };
            bytes = rest;
            self.header.push(*byte);
            if let [tag, a, b, c, d] = self.header[..] {
                self.header.clear();
                self.body_left = u32::from_be_bytes([a, b, c, d]).saturating_sub(4) as usize;
                if tag == PARAMETER_STATUS {
                    retained += PARAMETER_BYTES + self.body_left;
                }
            }
        }
    }
}

/// The plaintext side of a connection.
pub(super) struct Metered {
    pub(super) transport: Box<dyn Transport>,
    pub(super) meter: Arc<Mutex<Meter>>,
    pub(super) framing: Framing,
    /// For channel binding, once TLS has started.
    pub(super) certificate_hash: Option<Vec<u8>>,
}

impl Metered {
    pub(super) fn new(transport: Box<dyn Transport>, requests_tls: bool) -> Self {
        // The response to a TLS request is a single byte.
        let framing = Framing {
            header: Vec::new(),
            body_left: requests_tls.into(),
        };
        Self {
            transport,
            meter: Arc::new(Mutex::new(Meter::new(Charge::for_control()))),
            framing,
            certificate_hash: None,
        }
    }
}

impl AsyncRead for Metered {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.transport).poll_read(cx, buffer))?;
        let retained = self.framing.scan(&buffer.filled()[before..]);
        let mut meter = self.meter.lock();
        Poll::Ready(
            meter
                .record_read(buffer.filled().len() - before, retained)
                .map_err(|error| {
                    buffer.set_filled(before);
                    meter.exceeded = Some(error.clone());
                    io::Error::other(error)
                }),
        )
    }
}

impl AsyncWrite for Metered {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.meter.lock().awaits_response = true;
        Pin::new(&mut self.transport).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_parameters_are_counted_however_the_bytes_arrive() {
        // TLS is declined; then a parameter, a row that resembles one, an empty message and a parameter.
        let stream = b"NS\0\0\0\x08a\0b\0D\0\0\0\x09S\0\0\0\x09n\0\0\0\x04S\0\0\0\x07c\0\0";
        for size in 1..=stream.len() {
            let mut framing = Metered::new(Box::new(tokio::io::empty()), true).framing;
            let retained: usize = stream.chunks(size).map(|chunk| framing.scan(chunk)).sum();
            assert_eq!(retained, 2 * PARAMETER_BYTES + 7, "chunks of {size}");
        }
    }
}
