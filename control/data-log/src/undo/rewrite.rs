//! Replaces adjacent segments by smaller ones, in one stream. Between two points that stay, each byte is saved once.

use std::io::{self, Read, Seek};
use std::ops::Range;
use std::path::Path;

use euston_data::log::{Append, CHUNK_BYTES};

use super::composition::Composition;
use super::format::{self, Entry, Format, Writer, invalid};
use super::scratch::{Coverage, relative};
use super::thinning::{Changes, Selection};
use crate::records;
use crate::records::history::{Coarse, Load, Point, Segment};

pub(crate) trait Files {
    fn open(&self, segment: &Segment) -> io::Result<impl Read + Seek>;
    /// A part at offset 0 begins a new file.
    fn append(&self, part: Append) -> io::Result<()>;
    /// The directory for unnamed files.
    fn scratch_dir(&self) -> &Path;
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Job {
    /// Only finds [`Segment::exact_from`] of one segment.
    Inspect,
    /// Compresses exact segments into one, with all points.
    Pack,
    /// Turns exact segments into coarse ones, of which there is at least one for each such span of time.
    Thin(u64),
    /// Joins coarse segments, and keeps the first point.
    Merge,
}

pub(crate) struct Rewrite {
    /// The whole history.
    pub(crate) segments: Vec<Segment>,
    /// The segments to replace; at least one.
    pub(crate) range: Range<usize>,
    /// The start of the content that follows them.
    pub(crate) next_from: u64,
    pub(crate) job: Job,
    pub(crate) format: Format,
}

enum Treatment {
    Drop,
    Keep,
    BeginSegment(Option<Coarse>),
}

fn read_all(
    files: &impl Files,
    segments: &[Segment],
    visit: &mut dyn FnMut(Entry) -> io::Result<()>,
) -> io::Result<()> {
    segments
        .iter()
        .try_for_each(|segment| format::read(files.open(segment)?, segment, visit))
}

impl Rewrite {
    pub(crate) fn old(&self) -> &[Segment] {
        &self.segments[self.range.clone()]
    }

    /// Returns the replacement, which may have a file of [`Self::old`].
    pub(crate) fn run(&self, files: &impl Files) -> io::Result<Vec<Segment>> {
        let (old, first) = (self.old(), &self.segments[self.range.start]);
        match self.job {
            Job::Inspect => {
                let (mut exact_from, mut last) = (0, None::<Point>);
                self.scan(files, &mut |point, _| {
                    if last
                        .replace(point)
                        .is_some_and(|last| last.misses_seconds(point.from))
                    {
                        exact_from = point.from;
                    }
                })?;
                if last.is_some_and(|last| last.misses_seconds(self.next_from)) {
                    exact_from = self.next_from;
                }
                Ok(vec![Segment {
                    exact_from: Some(exact_from),
                    ..first.clone()
                }])
            }
            Job::Pack => {
                let mut new = self.write(files, &|point| match point.from == first.first.from {
                    true => Treatment::BeginSegment(None),
                    false => Treatment::Keep,
                })?;
                let exact_from = old
                    .iter()
                    .try_fold(0, |last, one| Some(one.exact_from?.max(last)));
                new.iter_mut().for_each(|one| one.exact_from = exact_from);
                Ok(new)
            }
            Job::Thin(spacing) => {
                let largest = old.iter().fold(0, |most, one| one.bytes.max(most));
                let mut selection =
                    Selection::new(spacing, largest, self.load_before(self.range.start));
                self.scan(files, &mut |point, changes| selection.push(point, changes))?;
                self.write(files, &|point| match selection.verdict(point) {
                    None => Treatment::Drop,
                    coarse => Treatment::BeginSegment(coarse),
                })
            }
            Job::Merge => {
                let coarse = Coarse {
                    load: self.load_before(self.range.end),
                    skips_mark: old
                        .iter()
                        .flat_map(|one| one.coarse)
                        .any(|one| one.skips_mark),
                    ..first.coarse.unwrap_or_default()
                };
                self.write(files, &|point| match point.from == first.first.from {
                    true => Treatment::BeginSegment(Some(coarse)),
                    false => Treatment::Drop,
                })
            }
        }
    }

    fn load_before(&self, index: usize) -> Load {
        let coarse = self.segments[..index].last().and_then(|one| one.coarse);
        coarse.unwrap_or_default().load
    }

    /// Visits each point with the changes after it.
    fn scan(&self, files: &impl Files, visit: &mut dyn FnMut(Point, Changes)) -> io::Result<()> {
        let (mut last, mut changes) = (None, Changes::default());
        read_all(files, self.old(), &mut |entry| {
            match entry {
                Entry::Point(point) => {
                    if let Some(last) = last.replace(point) {
                        visit(last, std::mem::take(&mut changes));
                    }
                }
                Entry::Saved(offset, data) => changes.add(offset, data.len() as u64),
                Entry::Moved(_, moves) => changes.add_moves(moves.len()),
            }
            Ok(())
        })?;
        visit(last.ok_or_else(invalid)?, changes);
        Ok(())
    }

    /// A restore replaces the whole file, but changes only what had changed since the restored point. Returns those bytes, and
    /// that point's size.
    fn changed_by_restore(&self, files: &impl Files) -> io::Result<Option<(Coverage, u64)>> {
        let (dir, earlier) = (files.scratch_dir(), &self.segments[..self.range.start]);
        let &[
            Segment {
                restored: Some(restored),
                first,
                ..
            },
        ] = self.old()
        else {
            return Ok(None);
        };
        let begin = |point: Point| {
            (point.from == restored).then(|| (Coverage::new(dir, point.size), point.size))
        };
        let mut found = begin(first);
        if found.is_none()
            && let Some(at) = earlier.iter().rposition(|one| one.first.from <= restored)
        {
            read_all(files, &earlier[at..], &mut |entry| {
                match (entry, &mut found) {
                    (Entry::Point(point), None) => found = begin(point),
                    (Entry::Saved(offset, data), Some((changed, _))) => {
                        changed.insert(offset..offset + data.len() as u64, &mut |_| Ok(()))?;
                    }
                    (Entry::Moved(page, moves), Some((changed, _))) => {
                        for one in moves {
                            changed.insert(one.old_range(page), &mut |_| Ok(()))?;
                        }
                    }
                    _ => {}
                }
                Ok(())
            })?;
        }
        Ok(found)
    }

    fn write(
        &self,
        files: &impl Files,
        treat: &dyn Fn(&Point) -> Treatment,
    ) -> io::Result<Vec<Segment>> {
        let mut changed = self.changed_by_restore(files)?;
        // No point so far needs the bytes from here on.
        let mut needed = self.segments[..self.range.start]
            .iter()
            .fold(0, |most, one| one.peak.max(most));
        let (mut new, mut writer) = (Vec::<Segment>::new(), Writer::new(self.format));
        let mut saved = Composition::new(files.scratch_dir(), needed);
        read_all(files, self.old(), &mut |entry| {
            match entry {
                Entry::Point(point) => {
                    match treat(&point) {
                        Treatment::Drop => {
                            let coarse = new.last_mut().and_then(|one| one.coarse.as_mut());
                            coarse.ok_or_else(invalid)?.skips_mark |= point.is_marked;
                            return Ok(());
                        }
                        Treatment::Keep => write_moves(files, &mut new, &mut writer, &mut saved)?,
                        Treatment::BeginSegment(coarse) => {
                            write_moves(files, &mut new, &mut writer, &mut saved)?;
                            append(files, &mut new, &writer.finish())?;
                            new.push(Segment {
                                file: records::random_id(),
                                first: point,
                                coarse,
                                ..Segment::default()
                            });
                        }
                    }
                    let segment = new.last_mut().ok_or_else(invalid)?;
                    (segment.peak, needed) = (segment.peak.max(point.size), needed.max(point.size));
                    saved = Composition::new(files.scratch_dir(), needed);
                    writer.point(point);
                }
                Entry::Saved(offset, data) => {
                    let mut range = offset..offset + data.len() as u64;
                    let mut save = |range: Range<u64>| {
                        saved.save(
                            range.start,
                            &data[relative(&range, offset)],
                            &mut |at, data| {
                                writer.save(at, data);
                                Ok(())
                            },
                        )
                    };
                    if let Some((changed, size)) = &mut changed {
                        changed.covered(range.clone(), &mut save)?;
                        range.start = range.start.max(*size).min(range.end);
                    }
                    save(range)?;
                }
                Entry::Moved(page, moves) => saved.follow(page, moves)?,
            }
            append_if_large(files, &mut new, &mut writer)
        })?;
        write_moves(files, &mut new, &mut writer, &mut saved)?;
        append(files, &mut new, &writer.finish())?;
        // Without a replacement, the earlier points would lack bytes.
        if new.is_empty() {
            Err(invalid())
        } else {
            Ok(new)
        }
    }
}

/// Ends the changes after a point.
fn write_moves(
    files: &impl Files,
    segments: &mut [Segment],
    writer: &mut Writer,
    changes: &mut Composition,
) -> io::Result<()> {
    while let Some((page, moves)) = changes.pop_moves()? {
        writer.moves(page, &moves);
        append_if_large(files, segments, writer)?;
    }
    Ok(())
}

fn append_if_large(
    files: &impl Files,
    segments: &mut [Segment],
    writer: &mut Writer,
) -> io::Result<()> {
    match writer.output.len() >= CHUNK_BYTES / 2 {
        true => append(files, segments, &std::mem::take(&mut writer.output)),
        false => Ok(()),
    }
}

/// Adds to the last segment.
fn append(files: &impl Files, segments: &mut [Segment], data: &[u8]) -> io::Result<()> {
    for part in data.chunks(CHUNK_BYTES) {
        let segment = segments.last_mut().ok_or_else(invalid)?;
        files.append(Append {
            upload: segment.file.clone(),
            offset: segment.bytes,
            data: part.to_vec().into(),
        })?;
        segment.bytes += part.len() as u64;
    }
    Ok(())
}
