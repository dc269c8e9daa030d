//! Frames: a tag of fixed size, the payload's length as a big-endian `u32`, and the payload.

use bytes::{Buf, BufMut, BytesMut};
use std::io::{self, ErrorKind};

/// The frames of a protocol whose tag has `TAG` bytes, and whose reads get at least `READ` bytes of free space.
pub enum Framing<const TAG: usize, const READ: usize> {}

impl<const TAG: usize, const READ: usize> Framing<TAG, READ> {
    /// The bytes before the payload.
    pub const HEADER_BYTES: usize = TAG + size_of::<u32>();
    /// The read buffer does not grow for a longer payload, which gets an allocation of its own.
    pub const SHARED_BYTES_MAX: usize = 32 << 10;

    /// Appends a frame. `payload` appends the payload, and returns the tag.
    pub fn put(out: &mut BytesMut, payload: impl FnOnce(&mut BytesMut) -> [u8; TAG]) {
        let start = out.len();
        out.put_bytes(0, Self::HEADER_BYTES);
        let tag = payload(out);
        let (mut header, payload) = out[start..].split_at_mut(Self::HEADER_BYTES);
        header.put_slice(&tag);
        // Senders limit frames to a far smaller size.
        header.put_u32(u32::try_from(payload.len()).unwrap_or(u32::MAX));
    }

    /// Removes the first frame and returns its tag and payload. If it is incomplete, reserves space for the next read.
    ///
    /// # Errors
    /// `InvalidData` if the payload is longer than `max`.
    pub fn split(from: &mut BytesMut, max: usize) -> io::Result<Option<([u8; TAG], BytesMut)>> {
        let Some((&tag, &[a, b, c, d, ..])) = from.split_first_chunk() else {
            from.reserve(READ);
            return Ok(None);
        };
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        if length > max {
            let why = format!("a frame is too long: it has {length} bytes, and the limit is {max}");
            return Err(io::Error::new(ErrorKind::InvalidData, why));
        }
        let (whole, is_large) = (Self::HEADER_BYTES + length, length > Self::SHARED_BYTES_MAX);
        if from.len() < whole {
            if !is_large {
                from.reserve(READ.max(whole - from.len()));
            } else if from.capacity() < whole {
                let start = std::mem::replace(from, BytesMut::with_capacity(whole));
                from.put_slice(&start);
            }
            return Ok(None);
        }
        from.advance(Self::HEADER_BYTES);
        Ok(Some(match is_large && from.len() == length {
            true => (tag, std::mem::take(from)),
            false => (tag, from.split_to(length)),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_frame_has_the_released_header_and_its_own_allocation() {
        let (mut wire, mut buffer) = (BytesMut::new(), BytesMut::new());
        Framing::<0, 64>::put(&mut wire, |out| {
            out.put_bytes(7, 0x10203);
            []
        });
        assert_eq!(wire[..5], [0, 1, 2, 3, 7]);
        assert!(Framing::<0, 64>::split(&mut wire, 0x10202).is_err());
        let frame = wire.iter().find_map(|byte| {
            buffer.put_u8(*byte);
            Framing::<0, 64>::split(&mut buffer, 0x10203).unwrap()
        });
        let ([], payload) = frame.unwrap();
        assert_eq!(payload, wire[4..]);
        assert_eq!((payload.capacity(), buffer.capacity()), (0x10203, 0));
    }
}
