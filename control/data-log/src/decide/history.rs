//! Changes of a SQLite database's history.

use std::collections::HashMap;
use std::ops::Range;

use bytes::Bytes;
use euston_data::log::Extent;
use euston_data::{Error, Kind, Name};
use raft_store::{FileOp, KeyRange};

use super::{Transaction, find, uploads};
use crate::catalog::Retention;
use crate::records::clock::CLOCK;
use crate::records::history::{Head, History, Point, SECOND, Segment, key};
use crate::records::{self, Database};
use crate::undo::{Difference, Format, Overwrite, Writer};

/// Maintenance merges segments long before. Beyond this, the oldest is dropped.
const SEGMENTS_MAX: usize = 512;
/// Writes are compared in parts of at most this size.
const PAGE_BYTES: u64 = 4096;
/// Bounds [`Saved`].
const COSTS_MAX: usize = 16_384;

/// The inputs of one change that a decision may not produce itself.
#[derive(Clone)]
pub(crate) struct Change {
    /// `None` ends the history.
    pub(crate) retention: Option<Retention>,
    /// The log time.
    pub(crate) now: u64,
    /// Random.
    pub(crate) id: u64,
    /// Random.
    pub(crate) file: Bytes,
}

/// Identifies the content of a database's file.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Content {
    pub(crate) file: Bytes,
    version: u64,
    journal_applied: Option<u64>,
}

/// Parts of a database's file, before a change overwrites them.
#[derive(Default)]
pub(crate) struct Images {
    pub(crate) of: Content,
    /// `None` if no server has an intact copy.
    pub(crate) difference: Option<Difference>,
}

/// What is known to be saved since a point. Saving a range again only costs space.
#[derive(Default)]
pub(crate) struct Saved {
    /// The history's ID, and [`Head::point_at`].
    pub(crate) point: (u64, u64),
    /// See [`Overwrite::cost`].
    costs: HashMap<Range<u64>, usize>,
}

impl Saved {
    pub(crate) fn add(&mut self, point: (u64, u64), costs: Vec<(Range<u64>, usize)>) {
        if self.point != point || self.costs.len() > COSTS_MAX {
            (self.point, self.costs) = (point, HashMap::new());
        }
        self.costs.extend(costs);
    }

    /// The parts of a commit that the last point needs, and that are not saved whole.
    fn unsaved(&self, head: &Head, extents: &[Extent]) -> Vec<Overwrite> {
        let costs = (self.point == (head.id, head.point_at)).then_some(&self.costs);
        let mut writes = Vec::new();
        for extent in extents {
            let end = head
                .needed_below
                .min(extent.offset + extent.data.len() as u64);
            for offset in (extent.offset..end).step_by(PAGE_BYTES as usize) {
                let range = offset..end.min(offset + PAGE_BYTES);
                let cost = costs
                    .and_then(|costs| costs.get(&range))
                    .copied()
                    .unwrap_or(0);
                let data = extent
                    .data
                    .slice((offset - extent.offset) as usize..(range.end - extent.offset) as usize);
                if cost < data.len() {
                    writes.push(Overwrite { offset, data, cost });
                }
            }
        }
        writes
    }
}

pub(crate) enum Recorded {
    Nothing,
    /// The transaction must be decided again with the [`Images`] of these writes.
    Needs(Content, Vec<Overwrite>, Format),
    /// An addition to [`Saved`].
    Saved((u64, u64), Vec<(Range<u64>, usize)>),
}

/// Adds what a transaction overwrites to the history, in that transaction.
pub(crate) struct Recorder<'a> {
    pub(crate) change: &'a Change,
    pub(crate) images: &'a Images,
    pub(crate) saved: &'a Saved,
    pub(crate) outcome: Recorded,
}

impl Change {
    fn new_head(&self, database: &Database) -> Head {
        Head {
            id: self.id,
            changed_at: self.now.saturating_sub(1),
            file_bytes: database.size,
            ..Head::default()
        }
    }

    /// Ends the present content, and returns its point. Times rise even if the servers' clocks differ.
    fn advance(&self, head: &mut Head, size: u64) -> Point {
        let point = Point {
            from: head.changed_at,
            until: self.now.max(head.changed_at.max(head.marked_at) + 1),
            size,
            is_marked: head.marked_at >= head.changed_at,
        };
        head.changed_at = point.until;
        point
    }
}

impl Recorder<'_> {
    /// `database` is as before the commit, which gives it `size` bytes.
    pub(crate) fn commit(
        &mut self,
        tx: &mut Transaction,
        name: &Name,
        database: &mut Database,
        extents: &[Extent],
        size: u64,
    ) -> Result<(), Error> {
        let (change, content) = (self.change, content(database));
        let Some(retention) = change.retention.filter(|_| !self.is_lost(&content)) else {
            return end(tx, name, database);
        };
        let is_first = database.size == 0 && database.history.is_none();
        let mut head = database
            .history
            .take()
            .unwrap_or_else(|| change.new_head(database));
        let point = change.advance(&mut head, database.size);
        let is_due = std::mem::take(&mut head.needs_point)
            || point.is_marked
            || head.open.is_none()
            || point.from.div_ceil(SECOND) != point.until.div_ceil(SECOND);
        let point = (is_due && !is_first).then_some(point);
        if let Some(point) = point {
            let is_full = |open: &Segment| retention.is_full(open.extent(&point), head.file_bytes);
            if head.open.as_ref().is_none_or(is_full) {
                let segment = Segment {
                    file: change.file.clone(),
                    first: point,
                    exact_from: Some(0),
                    ..Segment::default()
                };
                push(tx, name, &head, segment.clone())?;
                head.open = Some(segment);
            }
            (head.point_at, head.needed_below) = (point.until, head.file_bytes);
        }
        self.save(tx, content, &mut head, point, extents)?;
        head.file_bytes = head.file_bytes.max(size);
        database.history = Some(head);
        Ok(())
    }

    /// `database` is as before this step of its journal.
    pub(super) fn continue_commit(
        &mut self,
        tx: &mut Transaction,
        name: &Name,
        database: &mut Database,
        extents: &[Extent],
    ) -> Result<(), Error> {
        let content = content(database);
        if self.is_lost(&content) {
            return end(tx, name, database);
        }
        match &mut database.history {
            Some(head) => self.save(tx, content, head, None, extents),
            None => Ok(()),
        }
    }

    fn is_lost(&self, content: &Content) -> bool {
        self.images.of == *content && self.images.difference.is_none()
    }

    fn save(
        &mut self,
        tx: &mut Transaction,
        content: Content,
        head: &mut Head,
        point: Option<Point>,
        extents: &[Extent],
    ) -> Result<(), Error> {
        let writes = self.saved.unsaved(head, extents);
        let Some(open) = &mut head.open else {
            return Ok(());
        };
        let is_current = |found: &&Difference| {
            let ranges = found.costs.iter().map(|(range, _)| range.clone());
            self.images.of == content && ranges.eq(writes.iter().map(Overwrite::range))
        };
        let difference = self.images.difference.as_ref().filter(is_current);
        if difference.is_none() && !writes.is_empty() {
            self.outcome = Recorded::Needs(content, writes, format(tx)?);
            return Ok(());
        }
        let (mut batches, mut costs) = (Vec::new(), Vec::new());
        if let Some(point) = point {
            let mut writer = Writer::new(format(tx)?);
            writer.point(point);
            (batches, open.peak) = (writer.finish(), open.peak.max(point.size));
        }
        if let Some(difference) = difference {
            batches.extend_from_slice(&difference.batches);
            costs.clone_from(&difference.costs);
        }
        if !batches.is_empty() {
            let at = open.bytes;
            open.bytes += batches.len() as u64;
            tx.change_file(FileOp::Write(
                records::file_id(&open.file)?,
                at,
                batches.into(),
            ));
        }
        self.outcome = Recorded::Saved((head.id, head.point_at), costs);
        Ok(())
    }
}

/// The format that all servers read. The record of log time exists from the same feature level as the compact one.
pub(crate) fn format(tx: &Transaction) -> Result<Format, Error> {
    Ok(match tx.created_at(CLOCK.into())? {
        Some(_) => Format::Compact,
        None => Format::Plain,
    })
}

fn content(database: &Database) -> Content {
    Content {
        file: database.file.clone(),
        version: database.version,
        journal_applied: database.journal.as_ref().map(|journal| journal.applied),
    }
}

pub(crate) fn load(tx: &mut Transaction, name: &Name, head: &Head) -> Result<History, Error> {
    let history: Option<History> = tx.get(key(name, head.id))?;
    Ok(history.unwrap_or_default().with_head(head))
}

pub(super) fn store(tx: &mut Transaction, name: &Name, id: u64, history: &History) {
    match *history == History::default() {
        true => tx.delete(KeyRange::Key(key(name, id))),
        false => tx.put(key(name, id), history),
    }
}

fn remove_oldest(tx: &mut Transaction, history: &mut History, count: usize) -> Result<(), Error> {
    for segment in history.segments.drain(..count.min(history.segments.len())) {
        tx.change_file(FileOp::Remove(records::file_id(&segment.file)?));
    }
    Ok(())
}

fn push(tx: &mut Transaction, name: &Name, head: &Head, segment: Segment) -> Result<(), Error> {
    let mut history = load(tx, name, head)?;
    history.segments.push(segment);
    let excess = history.segments.len().saturating_sub(SEGMENTS_MAX);
    remove_oldest(tx, &mut history, excess)?;
    history.is_shortened |= excess > 0;
    store(tx, name, head.id, &history);
    Ok(())
}

/// Removes the history of a database whose file is removed too.
pub(super) fn remove(
    tx: &mut Transaction,
    name: &Name,
    database: &mut Database,
) -> Result<(), Error> {
    if let Some(head) = database.history.take() {
        let mut history = load(tx, name, &head)?;
        remove_oldest(tx, &mut history, usize::MAX)?;
        history.is_shortened = false;
        store(tx, name, head.id, &history);
    }
    Ok(())
}

fn end(tx: &mut Transaction, name: &Name, database: &mut Database) -> Result<(), Error> {
    if database
        .history
        .as_ref()
        .is_some_and(|head| head.file_bytes > database.size)
    {
        tx.change_file(FileOp::Resize(
            records::file_id(&database.file)?,
            database.size,
        ));
    }
    remove(tx, name, database)
}

/// Moves the file of a database into its history, before another of `size` bytes replaces it. Returns its last time.
pub(super) fn keep_file(
    tx: &mut Transaction,
    name: &Name,
    database: &mut Database,
    change: &Change,
    size: u64,
    restored: Option<u64>,
) -> Result<Option<u64>, Error> {
    if change.retention.is_none() {
        return remove(tx, name, database).map(|()| None);
    }
    if database.journal.is_some() {
        return Err(Error::Unavailable(format!(
            "a large commit to {name} is in progress"
        )));
    }
    let has_content = database.size > 0 || database.history.is_some();
    let mut head = database
        .history
        .take()
        .unwrap_or_else(|| change.new_head(database));
    let point = change.advance(&mut head, database.size);
    if has_content {
        let segment = Segment {
            file: std::mem::take(&mut database.file),
            bytes: head.file_bytes,
            first: Point {
                is_marked: true,
                ..point
            },
            peak: point.size,
            is_whole: true,
            restored,
            exact_from: Some(0),
            coarse: None,
        };
        push(tx, name, &head, segment)?;
    }
    (head.open, head.file_bytes) = (None, size);
    database.history = Some(head);
    Ok(has_content.then_some(point.until - 1))
}

/// Starts or ends a database's history. With `is_mark`, returns a time that restores exactly the present content.
pub(crate) fn switch(
    tx: &mut Transaction,
    name: &Name,
    change: &Change,
    is_mark: bool,
) -> Result<Option<u64>, Error> {
    let Some(mut database) = find(tx, name, Kind::SQLite)? else {
        return Ok(None);
    };
    let mut mark = None;
    if change.retention.is_some() {
        let new = change.new_head(&database);
        let head = database.history.get_or_insert(new);
        if is_mark {
            head.marked_at = change.now.max(head.changed_at).max(head.marked_at);
            mark = Some(head.marked_at);
        }
    } else {
        end(tx, name, &mut database)?;
    }
    tx.put_before_writes(name, &database);
    Ok(mark)
}

/// Drops the oldest segments, up to the one with the file `last`.
pub(crate) fn trim(
    tx: &mut Transaction,
    name: &Name,
    id: u64,
    last: &Bytes,
    is_early: bool,
) -> Result<(), Error> {
    let mut history: History = tx.get(key(name, id))?.unwrap_or_default();
    let Some(at) = history
        .segments
        .iter()
        .position(|segment| segment.file == last)
    else {
        return Ok(());
    };
    remove_oldest(tx, &mut history, at + 1)?;
    history.is_shortened = is_early;
    // Only then does it conflict with commits.
    if history.segments.is_empty() {
        if let Some(deleted) = &mut history.deleted {
            deleted
                .database
                .history
                .iter_mut()
                .for_each(|head| head.open = None);
        } else if let Some(mut database) = tx.get::<Database>(records::database(name))?
            && let Some(head) = database.history.as_mut().filter(|head| head.id == id)
        {
            head.open = None;
            tx.put_before_writes(name, &database);
        }
    }
    store(tx, name, id, &history);
    Ok(())
}

/// Cuts off the end of a database's file that no point needs.
pub(crate) fn truncate(tx: &mut Transaction, name: &Name) -> Result<(), Error> {
    let mut database = find(tx, name, Kind::SQLite)?.unwrap_or_default();
    let Some(head) = &mut database.history else {
        return Ok(());
    };
    let needed = load(tx, name, head)?.peak().max(database.size);
    if needed < head.file_bytes {
        (head.file_bytes, head.needed_below) = (needed, head.needed_below.min(needed));
        tx.change_file(FileOp::Resize(records::file_id(&database.file)?, needed));
        tx.put_before_writes(name, &database);
    }
    Ok(())
}

/// Makes the next commit begin a segment. Does nothing within a large commit.
pub(crate) fn close(tx: &mut Transaction, name: &Name) -> Result<(), Error> {
    let mut database = find(tx, name, Kind::SQLite)?.unwrap_or_default();
    if let (Some(head), None) = (&mut database.history, &database.journal) {
        let history = load(tx, name, head)?;
        store(tx, name, head.id, &history);
        head.open = None;
        tx.put_before_writes(name, &database);
    }
    Ok(())
}

/// Replaces adjacent segments. The files of the new ones are uploads, or those of the old ones.
pub(crate) fn rewrite(
    tx: &mut Transaction,
    name: &Name,
    id: u64,
    old: &[Segment],
    new: &[Segment],
) -> Result<(), Error> {
    let mut history: History = tx.get(key(name, id))?.unwrap_or_default();
    let Some(at) = (0..history.segments.len()).find(|at| history.segments[*at..].starts_with(old))
    else {
        return Err(Error::Unavailable("the history has changed".into()));
    };
    let lacks = |all: &[Segment], one: &Segment| all.iter().all(|other| other.file != one.file);
    for segment in old.iter().filter(|one| lacks(new, one)) {
        tx.change_file(FileOp::Remove(records::file_id(&segment.file)?));
    }
    for segment in new.iter().filter(|one| lacks(old, one)) {
        uploads::take(tx, name, &segment.file)?;
    }
    history
        .segments
        .splice(at..at + old.len(), new.iter().cloned());
    store(tx, name, id, &history);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_on_a_server_with_a_slow_clock_is_after_every_change_and_mark() {
        let slow = Change {
            retention: None,
            now: 5,
            id: 0,
            file: Bytes::new(),
        };
        let mut head = Head {
            changed_at: 10,
            marked_at: 20,
            ..Head::default()
        };
        let points = [(); 2].map(|()| slow.advance(&mut head, 0));
        assert_eq!(
            points.map(|one| (one.from, one.until, one.is_marked)),
            [(10, 21, true), (21, 22, false)]
        );
    }
}
