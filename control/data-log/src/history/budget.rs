//! Keeps one database's history within its time and its bytes: by thinning where that helps, and otherwise by dropping the oldest.

use std::io;
use std::ops::Range;

use euston_data::log::{Append, CHUNK_BYTES, EXTENTS_MAX};
use euston_data::{Error, Kind, Name};
use raft_store::Store;

use super::past::{Sources, read_error};
use super::survey::{Item, Removal};
use crate::catalog::Retention;
use crate::decide::{Capacity, history, uploads};
use crate::log::{self, blocking};
use crate::records;
use crate::records::history::{Head, Point, SECOND, Segment};
use crate::undo::{self, Interval, Piece};

/// More segments are merged, because a restore opens them all.
const SEGMENTS_MAX: usize = 64;
/// Thinning stops adding segments after this many pieces, which bounds its memory.
const PIECES_MAX: usize = 1 << 20;
/// How long a migration, restore or import can be undone even if it is larger than the budget.
const GRACE: u64 = 3600 * SECOND;

/// The time that has passed since a log time.
pub(crate) type Age<'a> = &'a (dyn Fn(u64) -> u64 + Sync);

/// The last of the segments that no time within the retention needs.
pub(crate) fn expired<'a>(
    segments: &'a [Segment],
    head: &Head,
    retention: Retention,
    age: Age,
) -> Option<&'a Segment> {
    let ends = segments
        .iter()
        .skip(1)
        .map(|next| next.first.from)
        .chain([head.changed_at]);
    let old = segments
        .iter()
        .zip(ends)
        .take_while(|(_, end)| age(*end) >= retention.micros());
    Some(old.last()?.0)
}

fn peak(item: &Item, head: &Head) -> u64 {
    item.history.peak().max(head.file_bytes)
}

/// Has room for one more copy of the database during [`GRACE`].
pub(crate) fn with_grace(item: &Item, head: &Head, retention: Retention, age: Age) -> Retention {
    let firsts = item.history.segments.iter().map(|segment| segment.first);
    let marked_at = firsts
        .filter(|point| point.is_marked)
        .fold(head.marked_at, |last, point| last.max(point.until));
    let peak = peak(item, head);
    // A quarter more, for the headers and for other changes in the same segment.
    match marked_at > 0 && age(marked_at) < GRACE && retention.budget(peak) < peak + peak / 4 {
        true => retention.raised_by(peak + peak / 4),
        false => retention,
    }
}

pub(crate) fn is_exceeded(item: &Item, head: &Head, retention: Retention) -> bool {
    item.bytes() > retention.budget(peak(item, head)) || item.history.segments.len() > SEGMENTS_MAX
}

/// Frees enough that this is not due again soon.
pub(crate) async fn shrink(
    store: &Store,
    (item, head): (&Item, &Head),
    retention: Retention,
    now: u64,
    capacity: &Capacity,
) -> Result<(), Error> {
    let (name, all, peak) = (&item.name, &item.history.segments, peak(item, head));
    let budget = retention.budget(peak);
    let is_open = |segment: &Segment| {
        head.open
            .as_ref()
            .is_some_and(|open| open.file == segment.file)
    };
    let closed = Vec::from_iter(all.iter().take_while(|one| !is_open(one)).cloned());
    let (reader, exceeded) = (store.clone(), (item.bytes() > budget).then_some(budget));
    let plan = blocking(move || plan(&reader, closed, now, exceeded)).await;
    if let Some((old, sources, intervals)) = plan.map_err(|error| read_error(name, error))? {
        let (mut new, split) = (Vec::new(), |segment: &Segment, next: &Point| {
            retention.is_full(segment.extent(next), peak)
        });
        let mut result = write(
            store,
            (name, capacity),
            (sources, &intervals),
            split,
            &mut new,
        )
        .await;
        if result.is_ok() {
            result = log::update(store, |tx| history::rewrite(tx, name, item.id, &old, &new)).await;
        }
        if result.is_err() {
            let keys = || {
                new.iter()
                    .map(|segment| records::upload(name, &segment.file))
            };
            log::update(store, |tx| {
                keys().try_for_each(|key| uploads::abort(tx, key, |_| false))
            })
            .await?;
        }
        if !matches!(result, Err(Error::Full(_))) {
            return result;
        }
    }
    let (mut left, mut last) = (item.bytes(), all.first());
    for (at, segment) in all.iter().enumerate().skip(1) {
        left -= all[at - 1].bytes;
        // A large segment is not dropped merely for slack, nor one that a truncation may save.
        if (left <= budget && left - segment.bytes < budget / 4 * 3)
            || all[at - 1].peak > segment.peak
        {
            break;
        }
        last = Some(segment);
    }
    match last {
        Some(last) => {
            item.remove(store, &Removal::Trim(last.file.clone()))
                .await?;
            tracing::info!(database = %name, "erased the oldest history, which exceeded its size");
            Ok(())
        }
        None => Ok(()),
    }
}

/// The segments to replace, and the content of their replacement.
type Plan = (Vec<Segment>, Sources, Vec<Interval>);

/// `exceeded` is the budget, if the history is larger.
fn plan(
    store: &Store,
    closed: Vec<Segment>,
    now: u64,
    exceeded: Option<u64>,
) -> io::Result<Option<Plan>> {
    let (mut old, mut sources, mut intervals, mut pieces) =
        (Vec::new(), Sources::default(), Vec::new(), 0);
    for segment in closed {
        let more = sources.open(store, &segment)?;
        pieces += more.iter().map(|one| one.pieces.len() + 1).sum::<usize>();
        intervals.extend(more);
        old.push(segment);
        if pieces > PIECES_MAX {
            break;
        }
    }
    let bytes_max = match exceeded.is_some() || pieces > PIECES_MAX {
        true => old.iter().map(|segment| segment.bytes).sum::<u64>() / 3 * 2,
        false => u64::MAX,
    };
    let thinned = undo::thin(intervals, now, bytes_max.min(exceeded.unwrap_or(u64::MAX)))
        .filter(|kept| !kept.is_empty());
    Ok(thinned.map(|thinned| (old, sources, thinned)))
}

/// A batch's header and its pieces.
type Batch = (Vec<u8>, Vec<Piece>);

/// Splits an interval into batches that fit into one call.
fn batches(interval: &Interval) -> Vec<Batch> {
    const BYTES_MAX: u64 = CHUNK_BYTES as u64 / 4;
    let (mut all, mut point, mut pieces, mut bytes) =
        (Vec::new(), Some(interval.point), Vec::new(), 0);
    let mut finish = |pieces: Vec<Piece>| {
        let ranges = Vec::from_iter(pieces.iter().map(|piece| piece.range.clone()));
        all.push((undo::header(point.take(), &ranges), pieces));
    };
    for piece in &interval.pieces {
        let Range { start, end } = piece.range;
        for at in (start..end).step_by(BYTES_MAX as usize) {
            let part = piece.part(at..end.min(at + BYTES_MAX));
            if bytes + part.bytes() > BYTES_MAX || pieces.len() == EXTENTS_MAX {
                finish(std::mem::take(&mut pieces));
                bytes = 0;
            }
            bytes += part.bytes();
            pieces.push(part);
        }
    }
    finish(pieces);
    all
}

fn size((header, pieces): &Batch) -> u64 {
    header.len() as u64 + pieces.iter().map(Piece::bytes).sum::<u64>()
}

/// Stores intervals as uploads, and lists those in `new` also if it fails.
async fn write(
    store: &Store,
    (name, capacity): (&Name, &Capacity),
    (mut sources, intervals): (Sources, &[Interval]),
    is_full: impl Fn(&Segment, &Point) -> bool,
    new: &mut Vec<Segment>,
) -> Result<(), Error> {
    let mut intervals = intervals.iter().peekable();
    while let Some(first) = intervals.peek() {
        let mut segment = Segment {
            file: records::random_id(),
            first: first.point,
            ..Segment::default()
        };
        let mut all = Vec::new();
        while let Some(interval) =
            intervals.next_if(|next| all.is_empty() || !is_full(&segment, &next.point))
        {
            segment.peak = segment.peak.max(interval.point.size);
            let more = batches(interval);
            segment.bytes += more.iter().map(size).sum::<u64>();
            all.extend(more);
        }
        let mut call = Append {
            upload: segment.file.clone(),
            ..Append::default()
        };
        new.push(segment);
        log::update(store, |tx| {
            uploads::begin(tx, name, &call.upload, Kind::SQLite)
        })
        .await?;
        all.reverse();
        while !all.is_empty() {
            let read =
                blocking(move || Ok((next_chunk(&mut sources, &mut all)?.into(), sources, all)));
            (call.data, sources, all) = read.await.map_err(|error| read_error(name, error))?;
            log::update(store, |tx| uploads::append(tx, name, &call, capacity)).await?;
            call.offset += call.data.len() as u64;
        }
    }
    Ok(())
}

/// Takes batches from the end of the list.
fn next_chunk(sources: &mut Sources, batches: &mut Vec<Batch>) -> io::Result<Vec<u8>> {
    let mut chunk = Vec::new();
    while let Some((header, pieces)) =
        batches.pop_if(|batch| chunk.len() + size(batch) as usize <= CHUNK_BYTES)
    {
        chunk.extend(header);
        for piece in pieces {
            let at = chunk.len();
            chunk.resize(at + piece.bytes() as usize, 0);
            sources.read(&piece, &mut chunk[at..])?;
        }
    }
    Ok(chunk)
}
