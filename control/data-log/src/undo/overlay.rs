//! What distinguishes the content at a point from a later file of the database.

use std::io::{self, Read, Seek};
use std::path::Path;

use super::composition::Composition;
use super::format::{self, Entry};
use super::scratch::{Scratch, relative};
use crate::records::history::{Point, Segment};

/// A segment's last point at or before `time`, and the start of the next one if it has that.
pub(crate) fn find_point(
    file: impl Read + Seek,
    segment: &Segment,
    time: u64,
) -> io::Result<(Point, Option<u64>)> {
    let (mut last, mut next) = (segment.first, None);
    if segment.coarse.is_none() {
        format::read(file, segment, &mut |entry| {
            match entry {
                Entry::Point(point) if point.from <= time => last = point,
                Entry::Point(point) => next = next.or(Some(point.from)),
                Entry::Saved(..) | Entry::Moved(..) => {}
            }
            Ok(())
        })?;
    }
    Ok((last, next))
}

pub(crate) struct Overlay {
    from: u64,
    changes: Composition,
    data: Scratch,
}

impl Overlay {
    /// `dir` is for unnamed files.
    pub(crate) fn new(dir: &Path, point: Point) -> Self {
        Self {
            from: point.from,
            changes: Composition::new(dir, point.size),
            data: Scratch::new(dir, point.size),
        }
    }

    /// Adds the next segment, beginning with the one that has the point.
    pub(crate) fn push(&mut self, file: impl Read + Seek, segment: &Segment) -> io::Result<()> {
        let mut has_begun = false;
        format::read(file, segment, &mut |entry| {
            match entry {
                Entry::Point(point) => has_begun = point.from >= self.from,
                Entry::Saved(offset, data) if has_begun => {
                    self.changes
                        .save(offset, data, &mut |at, data| self.data.write(at, data))?;
                }
                Entry::Moved(page, moves) if has_begun => self.changes.follow(page, moves)?,
                Entry::Saved(..) | Entry::Moved(..) => {}
            }
            Ok(())
        })
    }

    /// Turns whole pages of the file that follows the segments into those of the point.
    pub(crate) fn apply(&mut self, offset: u64, chunk: &mut [u8]) -> io::Result<()> {
        self.changes
            .find_moved(offset, chunk, &mut |at, data| self.data.write(at, data))?;
        (self.changes.changed).covered(offset..offset + chunk.len() as u64, &mut |part| {
            self.data
                .read(part.start, &mut chunk[relative(&part, offset)])
        })
    }
}
