//! Reads a past content of a SQLite database, while commits continue. Everything here blocks.

use std::io::{self, Read};

use bytes::Bytes;
use euston_data::log::CHUNK_BYTES;
use euston_data::{Error, Name};
use raft_store::{FileReader, FileView, Store};

use crate::decide::history;
use crate::health::Subject;
use crate::records::history::{Point, Segment};
use crate::records::{self, Database};
use crate::undo::{self, Overlay};
use crate::{damage, log};

/// The file stays readable if the segment is dropped from the history.
pub(super) fn open(store: &Store, segment: &Segment) -> io::Result<FileReader> {
    store.open_file(records::file_id(&segment.file).map_err(io::Error::other)?)
}

pub(crate) enum Lookup {
    Found(Box<Past>),
    /// The history does not reach the time.
    TooEarly,
    /// The database is within a large commit, or gone.
    Changing,
}

pub(crate) struct Past {
    pub(crate) point: Point,
    /// The start of the next content that can be restored.
    pub(crate) next_from: u64,
    /// Whether a marked point before that has been dropped.
    pub(crate) skips_mark: bool,
    /// Those that the overlay does not have yet.
    segments: Vec<(FileReader, Segment)>,
    overlay: Overlay,
    base: Base,
    offset: u64,
}

/// The file that follows the segments.
enum Base {
    Present(FileView),
    Replaced(FileReader),
}

pub(crate) fn read_error(name: &Name, error: io::Error) -> Error {
    match damage::read_error(Subject::Database(name.clone()), error) {
        Error::Invalid(_) => Error::Invalid(format!(
            "the content of {name} at that time is damaged, and no server has an intact copy; try another time, or a backup"
        )),
        error => error,
    }
}

/// The last point at or before `time`.
pub(crate) fn lookup(store: &Store, name: &Name, time: u64) -> io::Result<Lookup> {
    let mut found = None;
    // No key changes during this function.
    let select = |value: &Bytes| {
        let database: Database = records::decode(value.clone()).ok()?;
        let head = database.history.filter(|_| database.journal.is_none())?;
        let history = log::read_local(store, |tx| history::load(tx, name, &head)).ok()?;
        found = Some((head, database.size, history));
        records::file_id(&database.file).ok()
    };
    let present = store.view_file(records::database(name), select)?;
    let (Some(present), Some((head, size, history))) = (present, found) else {
        return Ok(Lookup::Changing);
    };
    let (mut base, mut segments) = (Base::Present(present), Vec::new());
    let (point, next_from) = if time >= head.changed_at {
        (
            Point {
                from: head.changed_at,
                until: u64::MAX,
                size,
                is_marked: false,
            },
            u64::MAX,
        )
    } else if let Some(first) = history
        .segments
        .iter()
        .rposition(|one| one.first.from <= time)
    {
        for segment in &history.segments[first..] {
            let file = open(store, segment)?;
            if segment.is_whole {
                base = Base::Replaced(file);
                break;
            }
            segments.push((file, segment.clone()));
        }
        let (point, next_from) = match segments.first_mut() {
            Some((file, segment)) => undo::find_point(file, segment, time)?,
            None => (history.segments[first].first, None),
        };
        (
            point,
            next_from.unwrap_or(history.start_of(first + 1, &head)),
        )
    } else {
        return Ok(Lookup::TooEarly);
    };
    let overlay = Overlay::new(&store.config().data_dir, point);
    Ok(Lookup::Found(Box::new(Past {
        point,
        next_from,
        skips_mark: segments
            .first()
            .and_then(|(_, one)| one.coarse)
            .is_some_and(|one| one.skips_mark),
        segments,
        overlay,
        base,
        offset: 0,
    })))
}

impl Past {
    /// Reads the history, which may take long. Otherwise, the first chunk does that.
    pub(crate) fn prepare(&mut self) -> io::Result<()> {
        self.segments
            .drain(..)
            .try_for_each(|(file, segment)| self.overlay.push(file, &segment))
    }

    pub(crate) fn next_chunk(&mut self) -> io::Result<Option<Bytes>> {
        const { assert!(CHUNK_BYTES == raft_store::internal::CHUNK_BYTES) };
        let (start, end) = (
            self.offset,
            self.point.size.min(self.offset + CHUNK_BYTES as u64),
        );
        if start == end {
            return Ok(None);
        }
        self.prepare()?;
        let mut chunk = match &mut self.base {
            Base::Present(view) => Vec::from(view.next().transpose()?.unwrap_or_default()),
            Base::Replaced(file) => {
                let mut chunk = Vec::with_capacity(CHUNK_BYTES);
                file.take(end - start).read_to_end(&mut chunk)?;
                chunk
            }
        };
        chunk.resize((end - start) as usize, 0);
        self.overlay.apply(start, &mut chunk)?;
        self.offset = end;
        Ok(Some(chunk.into()))
    }
}
