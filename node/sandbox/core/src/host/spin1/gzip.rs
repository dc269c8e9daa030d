//! Decompresses a response of `fermyon:spin/http`, within the limits of a [`Buffer`].

use crate::http::buffer::Buffer;
use flate2::write::MultiGzDecoder;
use http::{HeaderMap, header};
use std::io::{self, Write};

/// Other guests run after this much input, which expands to at most 4 MiB.
const STEP_BYTES: usize = 4 << 10;

pub(super) fn is_encoded(headers: &HeaderMap) -> bool {
    let mut encodings = headers.get_all(header::CONTENT_ENCODING).iter();
    let first = encodings.next().map(|value| value.as_bytes());
    first.is_some_and(|name| name.eq_ignore_ascii_case(b"gzip")) && encodings.next().is_none()
}

struct Output(Buffer);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let pushed = self.0.push(bytes);
        pushed.map_err(|error| io::Error::other(format!("it {error}")))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) async fn decode(input: &[u8], output: Buffer) -> io::Result<Buffer> {
    let mut decoder = MultiGzDecoder::new(Output(output));
    for step in input.chunks(STEP_BYTES) {
        decoder.write_all(step)?;
        tokio::task::yield_now().await;
    }
    Ok(decoder.finish()?.0)
}
