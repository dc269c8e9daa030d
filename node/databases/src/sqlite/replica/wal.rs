//! Reads committed pages from SQLite's write-ahead log (<https://www.sqlite.org/fileformat2.html#walformat>).

use super::gate::Batch;
use crate::sqlite::disk;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

const HEADER_BYTES: u64 = 32;
const SALT_OFFSET: u64 = 16;
const FRAME_HEADER_BYTES: usize = 24;
/// Frames are scanned in blocks of about this size.
const BLOCK_BYTES: usize = 256 << 10;

/// The end of a commit in the WAL. SQLite changes the salt when it starts again from the first frame.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Position {
    salt: u64,
    frames: u32,
}

impl Position {
    pub(super) fn new(salt: u64, frames: u32) -> Self {
        Self { salt, frames }
    }

    pub(super) fn frames(self) -> u32 {
        self.frames
    }
}

impl Batch {
    /// The frames before the batch.
    fn skipped(&self) -> u32 {
        match self.from.salt == self.to.salt {
            true => self.from.frames,
            false => 0,
        }
    }

    /// The number of its frames. 0 if its commits changed nothing.
    pub fn frames(&self) -> u32 {
        self.to.frames.saturating_sub(self.skipped())
    }
}

/// The last version of a page in a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Page {
    /// Its position in the database's file.
    pub offset: u64,
    frame: u32,
}

/// What a batch changes.
#[derive(Debug, PartialEq, Eq)]
pub struct Changes {
    /// The size of the database's file afterwards.
    pub size: u64,
    /// In ascending order.
    pub pages: Vec<Page>,
}

/// A database's WAL.
pub struct Wal {
    file: File,
    page_bytes: usize,
}

impl Wal {
    pub(super) fn new(file: File, page_bytes: usize) -> Self {
        Self { file, page_bytes }
    }

    /// The size of a page.
    pub fn page_bytes(&self) -> usize {
        self.page_bytes
    }

    /// The size of the file, which can exceed that of its current frames.
    pub(super) fn file_bytes(&self) -> u64 {
        self.file.metadata().map_or(0, |file| file.len())
    }

    /// The free space on its disk.
    pub(super) fn free_bytes(&self) -> u64 {
        disk::free_bytes(&self.file)
    }

    /// The position after the first `frames` frames. No other session may write meanwhile.
    pub(super) fn position(&self, frames: u32) -> io::Result<Position> {
        let mut salt = [0; 8];
        if frames > 0 {
            self.file.read_exact_at(&mut salt, SALT_OFFSET)?;
        }
        Ok(Position::new(u64::from_be_bytes(salt), frames))
    }

    /// Finds the pages of a batch that has frames. Blocks.
    ///
    /// # Errors
    /// If the file cannot be read, or does not have the batch.
    pub fn scan(&self, batch: &Batch) -> io::Result<Changes> {
        let frame_bytes = FRAME_HEADER_BYTES + self.page_bytes;
        let mut scan = Scan::default();
        let (mut block, mut frame) = (Vec::new(), batch.skipped());
        while frame < batch.to.frames {
            let count = (BLOCK_BYTES / frame_bytes).min((batch.to.frames - frame) as usize);
            block.resize(count * frame_bytes, 0);
            self.file.read_exact_at(&mut block, self.offset(frame))?;
            for bytes in block.chunks(frame_bytes) {
                scan.add(frame, bytes, batch.to.salt).ok_or_else(damaged)?;
                frame += 1;
            }
        }
        scan.finish(self.page_bytes as u64).ok_or_else(damaged)
    }

    /// Appends a page's content to `buffer`. It is available until its batch is durable. Blocks.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn read(&self, page: Page, buffer: &mut Vec<u8>) -> io::Result<()> {
        let start = buffer.len();
        buffer.resize(start + self.page_bytes, 0);
        let offset = self.offset(page.frame) + FRAME_HEADER_BYTES as u64;
        self.file.read_exact_at(&mut buffer[start..], offset)
    }

    fn offset(&self, frame: u32) -> u64 {
        HEADER_BYTES + u64::from(frame) * (FRAME_HEADER_BYTES + self.page_bytes) as u64
    }
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the WAL has an invalid frame")
}

/// Collects frame headers.
#[derive(Default)]
struct Scan {
    /// The last frame of each page, by the page's index.
    frames: BTreeMap<u32, u32>,
    /// The pages of the database according to the last frame; 0 unless that ends a commit.
    size: u32,
}

impl Scan {
    fn add(&mut self, frame: u32, header: &[u8], salt: u64) -> Option<()> {
        let (number, rest) = header.split_first_chunk()?;
        let (size, rest) = rest.split_first_chunk()?;
        let index = u32::from_be_bytes(*number).checked_sub(1)?;
        self.frames.insert(index, frame);
        self.size = u32::from_be_bytes(*size);
        (u64::from_be_bytes(*rest.first_chunk()?) == salt).then_some(())
    }

    fn finish(self, page_bytes: u64) -> Option<Changes> {
        let pages = self.frames.range(..self.size).map(|(index, frame)| Page {
            offset: u64::from(*index) * page_bytes,
            frame: *frame,
        });
        (self.size > 0).then(|| Changes {
            size: u64::from(self.size) * page_bytes,
            pages: pages.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    fn header(page: u32, size: u32, salt: u64) -> Vec<u8> {
        [
            &page.to_be_bytes()[..],
            &size.to_be_bytes(),
            &salt.to_be_bytes(),
        ]
        .concat()
    }

    #[test]
    fn a_scan_keeps_the_last_frame_of_each_page_within_the_final_size() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..500 {
            let frames: Vec<(u32, u32)> = (0..random.random_range(1..30))
                .map(|_| (random.random_range(1..12), random.random_range(0..12)))
                .collect();
            let mut scan = Scan::default();
            for (frame, (page, size)) in (0..).zip(&frames) {
                scan.add(frame, &header(*page, *size, 7), 7).unwrap();
            }
            let size = frames[frames.len() - 1].1;
            let pages = (1..=size).filter_map(|page| {
                let frame = frames.iter().rposition(|frame| frame.0 == page)? as u32;
                let offset = u64::from(page - 1) * 512;
                Some(Page { offset, frame })
            });
            let expected = (size > 0).then(|| Changes {
                size: u64::from(size) * 512,
                pages: pages.collect(),
            });
            assert_eq!(scan.finish(512), expected, "{frames:?}");
        }
    }

    #[test]
    fn frames_of_another_salt_or_of_no_page_are_refused() {
        for header in [
            &header(1, 1, 8)[..],
            &header(0, 1, 7),
            &header(1, 1, 7)[..15],
        ] {
            assert_eq!(Scan::default().add(0, header, 7), None);
        }
    }
}
