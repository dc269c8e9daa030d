//! What a commit saves of the pages that it overwrites.
//!
//! Normally that is the bytes which change. A page that changes often after one point is finally saved whole, so that the further
//! commits until the next point need not read it.

use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;

use bytes::Bytes;

use super::format::{Format, Writer};

/// Fewer equal bytes between two changes are not worth another entry.
const WORD_BYTES: usize = 8;
/// Equal parts are skipped in steps of this size.
const STRIDE_BYTES: usize = 128;
/// The least cost of one comparison, in bytes.
const COST_MIN: usize = 64;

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
        for adjacent in writes.chunk_by(|one, next| one.range().end == next.offset) {
            let start = adjacent[0].offset;
            let mut present = vec![0; adjacent.iter().map(|one| one.data.len()).sum()];
            file.seek(SeekFrom::Start(start))?;
            file.read_exact(&mut present)?;
            for write in adjacent {
                let old = &present[(write.offset - start) as usize..][..write.data.len()];
                let changes = changes(old, &write.data);
                let cost = write.cost + COST_MIN.max(changes.iter().map(Range::len).sum());
                if cost >= old.len() {
                    writer.save(write.offset, old);
                } else {
                    for change in changes {
                        writer.save(write.offset + change.start as u64, &old[change]);
                    }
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
