//! The undo log of a SQLite database: its format, and how a past content follows from it.
//!
//! ```text
//! segment: batch ..
//! batch:   u32 length of the header, little endian | Header | the bytes of its ranges
//! ```
//! A batch has what a commit was about to overwrite. A byte of a point's content is in the first batch from that point on
//! which has it, or else still in the database's file.

mod ranges;
#[cfg(test)]
mod tests;
mod thinning;

use std::io::{self, BufReader, ErrorKind, Read, Seek};
use std::ops::Range;

use prost::Message;

use crate::records::history::{Point, Segment};
pub(crate) use ranges::Ranges;
pub(crate) use thinning::thin;

const HEADER_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, PartialEq, Message)]
struct Header {
    /// Without one, the batch belongs to the last point.
    #[prost(message, optional, tag = "1")]
    point: Option<Point>,
    #[prost(uint64, repeated, tag = "2")]
    starts: Vec<u64>,
    #[prost(uint64, repeated, tag = "3")]
    lengths: Vec<u64>,
}

/// Where a segment has a range of the database.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Piece {
    pub(crate) range: Range<u64>,
    /// The segment's number.
    pub(crate) source: usize,
    pub(crate) position: u64,
}

/// A point, and what was overwritten between it and the next.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Interval {
    pub(crate) point: Point,
    pub(crate) pieces: Vec<Piece>,
    /// See [`Segment::restored`].
    pub(crate) restored: Option<u64>,
}

impl Piece {
    pub(crate) fn bytes(&self) -> u64 {
        self.range.end - self.range.start
    }

    pub(crate) fn part(&self, range: Range<u64>) -> Self {
        Self {
            position: self.position + (range.start - self.range.start),
            source: self.source,
            range,
        }
    }

    /// The parts that are not `covered` yet, which they then are.
    pub(crate) fn uncovered(&self, covered: &mut Ranges) -> Vec<Self> {
        let gaps = covered.gaps(&self.range);
        covered.insert(self.range.clone());
        gaps.into_iter().map(|gap| self.part(gap)).collect()
    }
}

/// The start of a batch with at most [`euston_data::log::EXTENTS_MAX`] ranges.
pub(crate) fn header(point: Option<Point>, ranges: &[Range<u64>]) -> Vec<u8> {
    let header = Header {
        point,
        starts: ranges.iter().map(|range| range.start).collect(),
        lengths: ranges.iter().map(|range| range.end - range.start).collect(),
    };
    let header = header.encode_to_vec();
    [&(header.len() as u32).to_le_bytes()[..], &header].concat()
}

/// Reads the headers of the segment with the number `source`.
pub(crate) fn index(
    file: impl Read + Seek,
    segment: &Segment,
    source: usize,
) -> io::Result<Vec<Interval>> {
    let interval = |point, pieces| Interval {
        point,
        pieces,
        restored: segment.restored,
    };
    let piece = |range, position| Piece {
        range,
        source,
        position,
    };
    if segment.is_whole {
        return Ok(vec![interval(
            segment.first,
            vec![piece(0..segment.bytes, 0)],
        )]);
    }
    let invalid = || io::Error::new(ErrorKind::InvalidData, "a segment of a history is invalid");
    let (mut input, mut position, mut intervals) =
        (BufReader::with_capacity(1024, file), 0, Vec::new());
    while position < segment.bytes {
        let mut length = [0; 4];
        input.read_exact(&mut length)?;
        let length = u32::from_le_bytes(length) as usize;
        if length > HEADER_BYTES_MAX {
            return Err(invalid());
        }
        let mut header = vec![0; length];
        input.read_exact(&mut header)?;
        let header = Header::decode(&header[..]).map_err(|_| invalid())?;
        position += 4 + length as u64;
        intervals.extend(header.point.map(|point| interval(point, Vec::new())));
        let (last, data_at) = (intervals.last_mut().ok_or_else(invalid)?, position);
        for (start, length) in header.starts.into_iter().zip(header.lengths) {
            let end = start
                .checked_add(length)
                .filter(|_| length <= segment.bytes.saturating_sub(position));
            last.pieces
                .push(piece(start..end.ok_or_else(invalid)?, position));
            position += length;
        }
        input.seek_relative((position - data_at) as i64)?;
    }
    Ok(intervals)
}

/// What distinguishes the content at a time from the database's file.
#[derive(Default)]
pub(crate) struct Overlay {
    /// The last point at or before the time.
    pub(crate) point: Option<Point>,
    /// They do not overlap.
    pub(crate) pieces: Vec<Piece>,
    covered: Ranges,
}

impl Overlay {
    /// Adds the next interval of a history.
    pub(crate) fn push(&mut self, time: u64, interval: &Interval) {
        if interval.point.from <= time {
            *self = Self {
                point: Some(interval.point),
                ..Self::default()
            };
            self.covered.insert(interval.point.size..u64::MAX);
        }
        for piece in &interval.pieces {
            self.pieces.extend(piece.uncovered(&mut self.covered));
        }
    }
}
