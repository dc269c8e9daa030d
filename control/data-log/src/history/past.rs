//! Reads a past content of a SQLite database, while commits continue. Everything here blocks.

use std::io::{self, Read, Seek, SeekFrom};

use bytes::Bytes;
use euston_data::log::CHUNK_BYTES;
use euston_data::{Error, Name};
use raft_store::{FileReader, FileView, Store};

use crate::decide::history;
use crate::health::Subject;
use crate::records::history::{Point, Segment};
use crate::records::{self, Database};
use crate::undo::{self, Interval, Overlay, Piece};
use crate::{damage, log};

/// Open segments, which stay readable if they are dropped from the history.
#[derive(Default)]
pub(super) struct Sources(Vec<FileReader>);

impl Sources {
    pub(super) fn open(&mut self, store: &Store, segment: &Segment) -> io::Result<Vec<Interval>> {
        let mut file =
            store.open_file(records::file_id(&segment.file).map_err(io::Error::other)?)?;
        let intervals = undo::index(&mut file, segment, self.0.len())?;
        self.0.push(file);
        Ok(intervals)
    }

    pub(super) fn read(&mut self, piece: &Piece, into: &mut [u8]) -> io::Result<()> {
        let file = &mut self.0[piece.source];
        file.seek(SeekFrom::Start(piece.position))?;
        file.read_exact(into)
    }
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
    sources: Sources,
    /// Those that are still to be read, the next one last.
    pieces: Vec<Piece>,
    /// `None` if the pieces cover everything.
    present: Option<FileView>,
    offset: u64,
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
        found = Some((head.changed_at, database.size, history.segments));
        records::file_id(&database.file).ok()
    };
    let mut present = store.view_file(records::database(name), select)?;
    let Some((changed_at, size, segments)) = found.filter(|_| present.is_some()) else {
        return Ok(Lookup::Changing);
    };
    let (mut sources, mut overlay) = (Sources::default(), Overlay::default());
    if time >= changed_at {
        overlay.point = Some(Point {
            from: changed_at,
            until: u64::MAX,
            size,
            is_marked: false,
        });
    } else if let Some(first) = segments.iter().rposition(|one| one.first.from <= time) {
        for segment in &segments[first..] {
            for interval in sources.open(store, segment)? {
                overlay.push(time, &interval);
            }
            if segment.is_whole {
                present = None;
                break;
            }
        }
    }
    let (Some(point), mut pieces) = (overlay.point, overlay.pieces) else {
        return Ok(Lookup::TooEarly);
    };
    pieces.sort_unstable_by_key(|piece| std::cmp::Reverse(piece.range.start));
    Ok(Lookup::Found(Box::new(Past {
        point,
        sources,
        pieces,
        present,
        offset: 0,
    })))
}

impl Past {
    pub(crate) fn next_chunk(&mut self) -> io::Result<Option<Bytes>> {
        const { assert!(CHUNK_BYTES == raft_store::internal::CHUNK_BYTES) };
        let (start, end) = (
            self.offset,
            self.point.size.min(self.offset + CHUNK_BYTES as u64),
        );
        if start == end {
            return Ok(None);
        }
        let present = self.present.as_mut().and_then(Iterator::next).transpose()?;
        let mut chunk = Vec::from(present.unwrap_or_default());
        chunk.resize((end - start) as usize, 0);
        while let Some(piece) = self.pieces.pop_if(|piece| piece.range.start < end) {
            let within =
                (piece.range.start - start) as usize..(piece.range.end.min(end) - start) as usize;
            self.sources.read(&piece, &mut chunk[within])?;
            self.pieces
                .extend((piece.range.end > end).then(|| piece.part(end..piece.range.end)));
        }
        self.offset = end;
        Ok(Some(chunk.into()))
    }
}
