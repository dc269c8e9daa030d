//! What a commit saves of the pages that it overwrites.
//!
//! Normally that is the bytes which change, or their new place. A page that changes often after one point is finally saved whole, so that the further
//! commits until the next point need not read it.

use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;

use bytes::Bytes;

use super::format::{Format, PAGE_BYTES, Writer};
use super::moves;

/// Fewer equal bytes between two changes are not worth another entry.
const WORD_BYTES: usize = 8;
/// Equal parts are skipped in steps of this size.
const STRIDE_BYTES: usize = 128;
/// The least cost of one comparison, in bytes.
const COST_MIN: usize = 64;
/// A commit with more writes is not searched for moves.
const SEARCHED_WRITES_MAX: usize = 32;

/// New bytes for a part of the database.
pub(crate) struct Overwrite {
    pub(crate) offset: u64,
    pub(crate) data: Bytes,
    /// The bytes that this range has cost since the point. At its length, it has been saved whole.
    pub(crate) cost: usize,
}

impl Overwrite {
    pub(crate) fn range(&self) -> Range<u64> {
        self.offset..self.offset + self.data.len() as u64
    }

    /// Whether it alone replaces a whole page. Thinning looks for saved bytes in the first page.
    fn may_have_moves(&self, all: &[Self]) -> bool {
        let range = self.range();
        let overlaps = |one: &&Self| one.offset < range.end && range.start < one.range().end;
        all.len() <= SEARCHED_WRITES_MAX
            && range.start > 0
            && range.start.is_multiple_of(PAGE_BYTES)
            && range.end == range.start + PAGE_BYTES
            && all.iter().filter(overlaps).count() == 1
    }
}

pub(crate) struct Difference {
    pub(crate) batches: Vec<u8>,
    /// The next [`Overwrite::cost`] of each range.
    pub(crate) costs: Vec<(Range<u64>, usize)>,
}

impl Difference {
    /// `file` is the database before the writes.
    pub(crate) fn read(
        mut file: impl Read + Seek,
        writes: &[Overwrite],
        format: Format,
    ) -> io::Result<Self> {
        let (mut writer, mut costs) = (Writer::new(format), Vec::new());
        let mut allows_moves = (format == Format::Plain).then_some(false);
        for adjacent in writes.chunk_by(|one, next| one.range().end == next.offset) {
            let start = adjacent[0].offset;
            let mut present = vec![0; adjacent.iter().map(|one| one.data.len()).sum()];
            file.seek(SeekFrom::Start(start))?;
            file.read_exact(&mut present)?;
            for write in adjacent {
                let old = &present[(write.offset - start) as usize..][..write.data.len()];
                let (mut changes, mut moves) = (changes(old, &write.data), Vec::new());
                if write.may_have_moves(writes) && moves::is_promising(old, &changes) {
                    if allows_moves.is_none() {
                        allows_moves = Some(has_whole_pages(&mut file)?);
                    }
                    if allows_moves == Some(true) {
                        moves = moves::extract(old, &write.data, &mut changes);
                    }
                }
                let cost = write.cost + COST_MIN.max(changes.iter().map(Range::len).sum());
                if cost >= old.len() {
                    writer.save(write.offset, old);
                } else {
                    for change in changes {
                        writer.save(write.offset + change.start as u64, &old[change]);
                    }
                    writer.moves(write.offset / PAGE_BYTES, &moves);
                }
                costs.push((write.range(), cost));
            }
        }
        Ok(Self {
            batches: writer.finish(),
            costs,
        })
    }
}

/// Whether SQLite's page size is a multiple of [`PAGE_BYTES`]; see <https://www.sqlite.org/fileformat2.html>. Otherwise, bytes could
/// move past the end of an earlier content, or to a part that has been saved whole, and the history would not follow them.
fn has_whole_pages(mut file: impl Read + Seek) -> io::Result<bool> {
    let mut header = [0; 18];
    file.rewind()?;
    file.read_exact(&mut header)?;
    let size = u64::from(u16::from_be_bytes([header[16], header[17]]));
    Ok(header.starts_with(b"SQLite format 3\0") && (size == 1 || size >= PAGE_BYTES))
}

/// Ranges with all differences of two slices of one length.
fn changes(old: &[u8], new: &[u8]) -> Vec<Range<usize>> {
    let differing = |within: Range<usize>, step: usize| {
        let end = within.end;
        let parts = within.step_by(step).map(move |at| at..end.min(at + step));
        parts.filter(|part| old[part.clone()] != new[part.clone()])
    };
    let mut found = Vec::<Range<usize>>::new();
    for word in
        differing(0..old.len(), STRIDE_BYTES).flat_map(|stride| differing(stride, WORD_BYTES))
    {
        match found.last_mut() {
            Some(last) if last.end == word.start => last.end = word.end,
            _ => found.push(word),
        }
    }
    for range in &mut found {
        let is_equal = |at: &usize| old[*at] == new[*at];
        range.start += range.clone().take_while(is_equal).count();
        range.end -= range.clone().rev().take_while(is_equal).count();
    }
    found
}
