//! The format of segments. One segment can have batches of both kinds.
//!
//! ```text
//! segment:       batch ..
//! plain batch:   u32 length of the header | Header | the bytes of its ranges
//! compact batch: u32 COMPACT, DEFLATED and the length of the rest | entry .., optionally as a raw DEFLATE stream
//! entry:         0 | length-delimited Point
//!                varint length | zigzag varint distance from the end of the batch's previous range | bytes
//!                varint MOVES plus their number | varint page | move ..
//! move:          varint distance from the end of the previous one | varint length | varint offset in the page after the change
//! ```
//! Integers are little endian.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Seek};
use std::ops::Range;

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};
use prost::Message;
use prost::encoding::{decode_varint, encode_varint};
use raft_store::FILE_BYTES_MAX;

use crate::records::history::{Point, Segment};

/// Earlier releases reject a batch with this bit, because it exceeds [`HEADER_BYTES_MAX`].
const COMPACT: u32 = 1 << 31;
const DEFLATED: u32 = 1 << 30;
const HEADER_BYTES_MAX: usize = 64 << 10;
const HEADER_RANGES_MAX: usize = 2048;
const ENTRY_BYTES_MAX: usize = 64 << 10;
/// No range is longer.
const MOVES: u64 = ENTRY_BYTES_MAX as u64;
/// Moves stay within an aligned part of this size.
pub(super) const PAGE_BYTES: u64 = 4096;
/// Before compression. A batch ends when it has half of this.
const BATCH_BYTES_MAX: usize = 512 << 10;
/// A smaller batch is not worth the start of a compressor.
const DEFLATE_BYTES_MIN: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Format {
    /// For clusters with servers below feature level 8.
    Plain,
    Compact,
}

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

/// Bytes that a change has put elsewhere in their page.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Move {
    pub(super) old: u16,
    pub(super) new: u16,
    pub(super) length: u16,
}

impl Move {
    /// Where the bytes were in the database.
    pub(crate) fn old_range(self, page: u64) -> Range<u64> {
        let start = page * PAGE_BYTES + u64::from(self.old);
        start..start + u64::from(self.length)
    }
}

pub(crate) enum Entry<'a> {
    Point(Point),
    /// An offset in the database, and the bytes that were there.
    Saved(u64, &'a [u8]),
    /// A page's number, and simultaneous moves whose old ranges ascend. They follow the saved bytes of the same change.
    Moved(u64, &'a [Move]),
}

type Visit<'a> = &'a mut dyn FnMut(Entry) -> io::Result<()>;

pub(super) fn invalid() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "a segment of a history is invalid")
}

/// Visits all entries of a segment.
pub(crate) fn read(mut file: impl Read + Seek, segment: &Segment, visit: Visit) -> io::Result<()> {
    file.rewind()?;
    let mut input = BufReader::with_capacity(ENTRY_BYTES_MAX, file.take(segment.bytes));
    if segment.is_whole {
        visit(Entry::Point(segment.first))?;
        return read_range(&mut input, 0, segment.bytes, visit);
    }
    let (mut stored, mut inflated, mut inflater) = (Vec::new(), Vec::new(), Decompress::new(false));
    while !input.fill_buf()?.is_empty() {
        let mut word = [0; 4];
        input.read_exact(&mut word)?;
        let word = u32::from_le_bytes(word);
        let (length, length_max) = match word & COMPACT {
            0 => (word, HEADER_BYTES_MAX),
            _ => (word & !(COMPACT | DEFLATED), BATCH_BYTES_MAX),
        };
        if length as usize > length_max {
            return Err(invalid());
        }
        stored.resize(length as usize, 0);
        input.read_exact(&mut stored)?;
        if word & COMPACT == 0 {
            let header = Header::decode(&stored[..]).map_err(|_| invalid())?;
            header
                .point
                .map_or(Ok(()), |point| visit(Entry::Point(point)))?;
            for (start, length) in header.starts.into_iter().zip(header.lengths) {
                read_range(&mut input, start, length, visit)?;
            }
        } else if word & DEFLATED == 0 {
            read_entries(&stored, visit)?;
        } else {
            if inflated.is_empty() {
                inflated = vec![0; BATCH_BYTES_MAX];
            }
            inflater.reset(false);
            match inflater.decompress(&stored, &mut inflated, FlushDecompress::Finish) {
                Ok(Status::StreamEnd) => {
                    read_entries(&inflated[..inflater.total_out() as usize], visit)?
                }
                _ => return Err(invalid()),
            }
        }
    }
    match input.get_ref().limit() {
        0 => Ok(()),
        _ => Err(invalid()),
    }
}

fn end_of(start: u64, length: u64) -> io::Result<u64> {
    let end = start.checked_add(length);
    end.filter(|end| *end <= FILE_BYTES_MAX).ok_or_else(invalid)
}

fn read_range(input: &mut impl BufRead, mut at: u64, length: u64, visit: Visit) -> io::Result<()> {
    let end = end_of(at, length)?;
    while at < end {
        let data = input.fill_buf()?;
        let count = (end - at).min(data.len() as u64) as usize;
        if count == 0 {
            return Err(invalid());
        }
        visit(Entry::Saved(at, &data[..count]))?;
        input.consume(count);
        at += count as u64;
    }
    Ok(())
}

fn read_entries(mut rest: &[u8], visit: Visit) -> io::Result<()> {
    let mut end = 0_u64;
    while !rest.is_empty() {
        let length = decode_varint(&mut rest)?;
        if length == 0 {
            visit(Entry::Point(Point::decode_length_delimited(&mut rest)?))?;
            continue;
        }
        if length > MOVES {
            let page = decode_varint(&mut rest)?;
            end_of(page.saturating_mul(PAGE_BYTES), PAGE_BYTES)?;
            visit(Entry::Moved(page, &read_moves(&mut rest, length - MOVES)?))?;
            continue;
        }
        let zigzag = decode_varint(&mut rest)?;
        let start = end.wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg());
        end = end_of(start, length)?;
        visit(Entry::Saved(
            start,
            rest.split_off(..length as usize).ok_or_else(invalid)?,
        ))?;
    }
    Ok(())
}

fn read_moves(rest: &mut &[u8], count: u64) -> io::Result<Vec<Move>> {
    let (mut moves, mut end) = (Vec::new(), 0);
    for _ in 0..count {
        let old = decode_varint(rest)?.saturating_add(end);
        let (length, new) = (decode_varint(rest)?, decode_varint(rest)?);
        if length == 0 || old.max(new).saturating_add(length) > PAGE_BYTES {
            return Err(invalid());
        }
        end = old + length;
        let [old, new, length] = [old, new, length].map(|number| number as u16);
        moves.push(Move { old, new, length });
    }
    Ok(moves)
}

/// Encodes entries as batches.
pub(crate) struct Writer {
    format: Format,
    /// The finished batches.
    pub(super) output: Vec<u8>,
    header: Header,
    body: Vec<u8>,
    /// Of the last range in `body`.
    end: u64,
}

impl Writer {
    pub(crate) fn new(format: Format) -> Self {
        Self {
            format,
            output: Vec::new(),
            header: Header::default(),
            body: Vec::new(),
            end: 0,
        }
    }

    pub(crate) fn point(&mut self, point: Point) {
        if self.format == Format::Plain {
            self.end_batch();
            self.header.point = Some(point);
        } else {
            self.body.push(0);
            self.body.extend(point.encode_length_delimited_to_vec());
            self.end_full_batch();
        }
    }

    pub(crate) fn save(&mut self, offset: u64, data: &[u8]) {
        let starts = (offset..).step_by(ENTRY_BYTES_MAX);
        for (part, start) in data.chunks(ENTRY_BYTES_MAX).zip(starts) {
            let length = part.len() as u64;
            if self.format == Format::Plain {
                self.header.starts.push(start);
                self.header.lengths.push(length);
            } else {
                let distance = start.wrapping_sub(self.end).cast_signed();
                encode_varint(length, &mut self.body);
                encode_varint(
                    ((distance << 1) ^ (distance >> 63)).cast_unsigned(),
                    &mut self.body,
                );
                self.end = start + length;
            }
            self.body.extend_from_slice(part);
            self.end_full_batch();
        }
    }

    /// See [`Entry::Moved`]. Only the compact format has moves, so the rest is written in that.
    pub(super) fn moves(&mut self, page: u64, moves: &[Move]) {
        if moves.is_empty() {
            return;
        }
        if self.format == Format::Plain {
            self.end_batch();
            self.format = Format::Compact;
        }
        encode_varint(MOVES + moves.len() as u64, &mut self.body);
        encode_varint(page, &mut self.body);
        let mut end = 0;
        for one in moves {
            for number in [one.old - end, one.length, one.new] {
                encode_varint(number.into(), &mut self.body);
            }
            end = one.old + one.length;
        }
        self.end_full_batch();
    }

    /// Takes everything that has been written.
    pub(crate) fn finish(&mut self) -> Vec<u8> {
        self.end_batch();
        std::mem::take(&mut self.output)
    }

    fn end_full_batch(&mut self) {
        if self.body.len() >= BATCH_BYTES_MAX / 2 || self.header.starts.len() == HEADER_RANGES_MAX {
            self.end_batch();
        }
    }

    fn end_batch(&mut self) {
        if self.body.is_empty() && self.header.point.is_none() {
            return;
        }
        let mut frame = |flags: u32, data: &[u8]| {
            self.output
                .extend((flags | data.len() as u32).to_le_bytes());
            self.output.extend_from_slice(data);
        };
        if self.format == Format::Plain {
            frame(0, &std::mem::take(&mut self.header).encode_to_vec());
            self.output.extend_from_slice(&self.body);
        } else if let Some(smaller) = deflate(&self.body) {
            frame(COMPACT | DEFLATED, &smaller);
        } else {
            frame(COMPACT, &self.body);
        }
        self.body.clear();
        self.end = 0;
    }
}

/// `None` unless that saves space.
fn deflate(data: &[u8]) -> Option<Vec<u8>> {
    if data.len() < DEFLATE_BYTES_MIN {
        return None;
    }
    let (mut output, mut deflater) = (
        Vec::with_capacity(2 * data.len()),
        Compress::new(Compression::fast(), false),
    );
    let status = deflater
        .compress_vec(data, &mut output, FlushCompress::Finish)
        .ok()?;
    (status == Status::StreamEnd && output.len() < data.len()).then_some(output)
}
