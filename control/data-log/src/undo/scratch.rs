//! Working storage whose size follows that of a database, and which therefore continues in an unnamed file.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const PAGE_BYTES: u64 = 4096;
const PAGES_IN_MEMORY: usize = 4096;

/// The parts of a range between the multiples of `unit`.
fn split(mut range: Range<u64>, unit: u64) -> impl Iterator<Item = Range<u64>> {
    std::iter::from_fn(move || {
        let part = range.start..range.end.min((range.start / unit + 1) * unit);
        range.start = part.end;
        (!part.is_empty()).then_some(part)
    })
}

/// `part` as indices into a slice that begins at `offset`.
pub(super) fn relative(part: &Range<u64>, offset: u64) -> Range<usize> {
    (part.start - offset) as usize..(part.end - offset) as usize
}

/// A sparse array of bytes, which are 0 at first.
pub(super) struct Scratch {
    dir: PathBuf,
    size: u64,
    /// Those that were written first.
    pages: HashMap<u64, Vec<u8>>,
    file: Option<File>,
}

impl Scratch {
    pub(super) fn new(dir: &Path, size: u64) -> Self {
        Self {
            dir: dir.to_owned(),
            size,
            pages: HashMap::new(),
            file: None,
        }
    }

    pub(super) fn read(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        for part in split(offset..offset + into.len() as u64, PAGE_BYTES) {
            let (into, number) = (&mut into[relative(&part, offset)], part.start / PAGE_BYTES);
            match (self.pages.get(&number), &self.file) {
                (Some(page), _) => {
                    into.copy_from_slice(&page[relative(&part, number * PAGE_BYTES)])
                }
                (None, Some(file)) => file.read_exact_at(into, part.start)?,
                (None, None) => into.fill(0),
            }
        }
        Ok(())
    }

    pub(super) fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        for part in split(offset..offset + data.len() as u64, PAGE_BYTES) {
            let (data, number) = (&data[relative(&part, offset)], part.start / PAGE_BYTES);
            if self.pages.len() < PAGES_IN_MEMORY || self.pages.contains_key(&number) {
                let page = self
                    .pages
                    .entry(number)
                    .or_insert_with(|| vec![0; PAGE_BYTES as usize]);
                page[relative(&part, number * PAGE_BYTES)].copy_from_slice(data);
                continue;
            }
            let file = match &mut self.file {
                Some(file) => file,
                none => {
                    let file = tempfile::tempfile_in(&self.dir)?;
                    file.set_len(self.size)?;
                    none.insert(file)
                }
            };
            file.write_all_at(data, part.start)?;
        }
        Ok(())
    }
}

type Visit<'a> = &'a mut dyn FnMut(Range<u64>) -> io::Result<()>;

/// A set of offsets below a size, with one bit for each. Its methods ignore higher offsets.
pub(super) struct Coverage {
    size: u64,
    bits: Scratch,
    /// The bits of the last range.
    loaded: Vec<u8>,
}

impl Coverage {
    pub(super) fn new(dir: &Path, size: u64) -> Self {
        Self {
            size,
            bits: Scratch::new(dir, size.div_ceil(8)),
            loaded: Vec::new(),
        }
    }

    /// Visits the parts of a range that are in the set.
    pub(super) fn covered(&mut self, range: Range<u64>, visit: Visit) -> io::Result<()> {
        self.runs(range, true, visit).map(drop)
    }

    /// Adds a range, and visits the parts of it that are new.
    pub(super) fn insert(&mut self, range: Range<u64>, visit: Visit) -> io::Result<()> {
        match self.runs(range.clone(), false, visit)? {
            true => self.bits.write(range.start / 8, &self.loaded),
            false => Ok(()),
        }
    }

    /// Visits the runs of one value, and returns whether there was one. Afterwards, the range is set in `loaded`.
    fn runs(&mut self, range: Range<u64>, value: bool, visit: Visit) -> io::Result<bool> {
        let (mut at, end, first) = (range.start, range.end.min(self.size), range.start / 8);
        if at >= end {
            return Ok(false);
        }
        self.loaded.resize((end.div_ceil(8) - first) as usize, 0);
        self.bits.read(first, &mut self.loaded)?;
        let (mut run, mut has_run) = (None, false);
        while at < end {
            let byte = &mut self.loaded[(at / 8 - first) as usize];
            let (step, mask) = match (at % 8, *byte) {
                (0, 0 | u8::MAX) if at + 8 <= end => (8, u8::MAX),
                (bit, _) => (1, 1 << bit),
            };
            match ((*byte & mask != 0) == value, run) {
                (true, None) => (run, has_run) = (Some(at), true),
                (false, Some(start)) => {
                    visit(start..at)?;
                    run = None;
                }
                _ => {}
            }
            *byte |= mask;
            at += step;
        }
        run.map_or(Ok(()), |start| visit(start..end))?;
        Ok(has_run)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_exceeds_the_memory_is_read_back_from_the_file() {
        let starts = (1..PAGES_IN_MEMORY as u64 + 100).map(|page| page * PAGE_BYTES - 3);
        let mut scratch = Scratch::new(&std::env::temp_dir(), 1 << 30);
        for start in starts.clone() {
            scratch.write(start, &start.to_le_bytes()).unwrap();
        }
        assert_eq!(scratch.pages.len(), PAGES_IN_MEMORY);
        for (start, expected) in starts.map(|start| (start, start)).chain([(1 << 29, 0)]) {
            let mut found = [1; 16];
            scratch.read(start, &mut found).unwrap();
            assert_eq!(u128::from_le_bytes(found), expected.into());
        }
    }
}
