//! The format of a commit that is too large for one call: extents, each after a header with its offset and length.

use crate::log::CHUNK_BYTES;

/// The size of a header.
pub const HEADER_BYTES: usize = 12;

/// The header of an extent of 1 to [`CHUNK_BYTES`] bytes.
pub fn header(offset: u64, length: u32) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..8].copy_from_slice(&offset.to_le_bytes());
    header[8..].copy_from_slice(&length.to_le_bytes());
    header
}

/// The offset and length in a header. `None` unless it describes an extent of a database of `size` bytes.
pub fn parse_header(header: &[u8], size: u64) -> Option<(u64, usize)> {
    let (offset, rest) = header.split_first_chunk()?;
    let offset = u64::from_le_bytes(*offset);
    let length = u32::from_le_bytes(*rest.first_chunk()?);
    let fits = offset.checked_add(length.into())? <= size;
    let length = usize::try_from(length).ok()?;
    (fits && (1..=CHUNK_BYTES).contains(&length)).then_some((offset, length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_extents_within_the_database_are_read() {
        assert_eq!(parse_header(&header(8, 4), 12), Some((8, 4)));
        for (offset, length) in [(9, 4), (0, 0), (u64::MAX, 4)] {
            assert_eq!(parse_header(&header(offset, length), 12), None);
        }
        assert_eq!(parse_header(&header(0, u32::MAX), u64::MAX), None);
        assert_eq!(parse_header(&header(0, 4)[1..], 12), None);
    }
}
