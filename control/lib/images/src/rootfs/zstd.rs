//! Decodes a zstd stream, which is a sequence of data frames and skippable frames (RFC 8878, 3.1).
//! The library reads only one frame.

use std::io::{self, Read};

use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

/// Reads all frames of a source as one stream.
pub(crate) struct Frames<R> {
    source: R,
    decoder: FrameDecoder,
}

impl<R: Read> Frames<R> {
    pub(crate) fn new(source: R) -> Self {
        Self {
            source,
            decoder: FrameDecoder::new(),
        }
    }

    /// Begins the next frame. False at the end.
    fn begin(&mut self) -> io::Result<bool> {
        let mut first = Vec::new();
        (&mut self.source).take(1).read_to_end(&mut first)?;
        if first.is_empty() {
            return Ok(false);
        }
        let frame = first.as_slice().chain(&mut self.source);
        match self.decoder.reset(frame) {
            Ok(()) => Ok(true),
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                length,
                ..
            })) => {
                let mut skipped = (&mut self.source).take(length.into());
                io::copy(&mut skipped, &mut io::sink()).map(|_| true)
            }
            Err(error) => Err(io::Error::other(error)),
        }
    }
}

impl<R: Read> Read for Frames<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.decoder.can_collect() == 0 {
            if self.decoder.is_finished() {
                if !self.begin()? {
                    return Ok(0);
                }
                continue;
            }
            let one = BlockDecodingStrategy::UptoBlocks(1);
            let decoded = self.decoder.decode_blocks(&mut self.source, one);
            decoded.map_err(io::Error::other)?;
        }
        self.decoder.read(into)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    #[test]
    fn all_frames_are_one_text() {
        let text: Vec<u8> = (0..300_000_u32).flat_map(u32::to_le_bytes).collect();
        let frame = |text: &[u8]| compress_to_vec(text, CompressionLevel::Fastest);
        let nothing = b"\x50\x2a\x4d\x18\x03\0\0\0abc";
        let all = [
            &frame(&text[..700_000])[..],
            nothing,
            &frame(b""),
            &frame(&text[700_000..]),
            nothing,
        ]
        .concat();
        let mut read = Vec::new();
        Frames::new(&all[..]).read_to_end(&mut read).unwrap();
        assert!(read == text, "{} of {}", read.len(), text.len());
        for broken in [&all[..all.len() / 2], &all[1..], b"("] {
            assert!(Frames::new(broken).read_to_end(&mut Vec::new()).is_err());
        }
    }
}
