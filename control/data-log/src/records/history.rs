//! The records of history and of deleted databases. Their times are microseconds of log time.

use bytes::Bytes;
use euston_data::Name;
use prost::Message;

use super::Database;

pub(crate) const HISTORIES: &str = "h/";
const DELETED_CONTAINERS: &str = "x/c/";
pub(crate) const DELETED_OBJECTS: &str = "x/o/";
pub(crate) const EVICTIONS: &str = "x/e/";
/// Exists once all servers have been seen to keep history.
pub(crate) const ENABLED: &str = "history";
pub(crate) const SECOND: u64 = 1_000_000;
/// [`Coarse::is_protected`] counts only for this many of the latest points that have it.
pub(crate) const PROTECTED_MAX: usize = 32;

/// The part of a history that commits change, in the database's record. A server of an earlier release drops it with its
/// first write, which ends the history instead of leaving a gap in it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Head {
    /// Names its [`History`], which exists only while it is not empty.
    #[prost(fixed64, tag = "1")]
    pub(crate) id: u64,
    /// When the present content came to be.
    #[prost(uint64, tag = "2")]
    pub(crate) changed_at: u64,
    /// The last restore point that a user was given. Later changes get later times.
    #[prost(uint64, tag = "3")]
    pub(crate) marked_at: u64,
    /// The next change begins a point even within the same second.
    #[prost(bool, tag = "4")]
    pub(crate) needs_point: bool,
    /// The current state of the last segment, while commits append to it.
    #[prost(message, optional, tag = "5")]
    pub(crate) open: Option<Segment>,
    /// The first change after the last point.
    #[prost(uint64, tag = "6")]
    pub(crate) point_at: u64,
    /// No point needs the bytes from here on.
    #[prost(uint64, tag = "7")]
    pub(crate) needed_below: u64,
    /// The file's length. A database that shrinks keeps its former end for as long as a point needs it.
    #[prost(uint64, tag = "8")]
    pub(crate) file_bytes: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct History {
    /// The oldest first.
    #[prost(message, repeated, tag = "1")]
    pub(crate) segments: Vec<Segment>,
    #[prost(message, optional, tag = "2")]
    pub(crate) deleted: Option<Deleted>,
    /// The last segments that were dropped had not expired.
    #[prost(bool, tag = "3")]
    pub(crate) is_shortened: bool,
}

/// A file in the format of [`crate::undo`], which begins with a point.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Segment {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) file: Bytes,
    #[prost(uint64, tag = "2")]
    pub(crate) bytes: u64,
    #[prost(message, required, tag = "3")]
    pub(crate) first: Point,
    /// The largest size among its points.
    #[prost(uint64, tag = "4")]
    pub(crate) peak: u64,
    /// It is a replaced SQLite file instead, and `first` is its only point.
    #[prost(bool, tag = "5")]
    pub(crate) is_whole: bool,
    /// If a restore replaced it, the `from` of the restored point.
    #[prost(uint64, optional, tag = "6")]
    pub(crate) restored: Option<u64>,
    /// Until the next segment, every second from this time on has a point. Earlier releases thinned segments without recording it.
    #[prost(uint64, optional, tag = "7")]
    pub(crate) exact_from: Option<u64>,
    /// If it has been thinned, so that `first` is its only point.
    #[prost(message, optional, tag = "8")]
    pub(crate) coarse: Option<Coarse>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Coarse {
    /// Its point is marked, or precedes a burst of writes.
    #[prost(bool, tag = "1")]
    pub(crate) is_protected: bool,
    /// Its point precedes a large write or a change of the schema.
    #[prost(bool, tag = "2")]
    pub(crate) is_notable: bool,
    /// A marked point after its own has been dropped.
    #[prost(bool, tag = "3")]
    pub(crate) skips_mark: bool,
    /// Of the last coarse segment, that at its end.
    #[prost(message, required, tag = "4")]
    pub(crate) load: Load,
}

/// Bytes that were saved after one point, by which the next burst is recognized.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Load {
    /// The most, decaying with time.
    #[prost(double, tag = "1")]
    pub(crate) peak: f64,
    #[prost(double, tag = "2")]
    pub(crate) last: f64,
}

/// A past content of a database.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Point {
    /// The change that led to it.
    #[prost(uint64, tag = "1")]
    pub(crate) from: u64,
    /// The change that ended it.
    #[prost(uint64, tag = "2")]
    pub(crate) until: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) size: u64,
    /// A user was given its time, so thinning keeps it.
    #[prost(bool, tag = "4")]
    pub(crate) is_marked: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Deleted {
    #[prost(message, required, tag = "1")]
    pub(crate) database: Database,
    #[prost(uint64, tag = "2")]
    pub(crate) at: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) expires_at: u64,
    #[prost(string, tag = "4")]
    pub(crate) namespace_uid: String,
    /// See [`crate::Origin::settings`].
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) settings: Bytes,
    /// All of a blob store's entries have arrived.
    #[prost(bool, tag = "6")]
    pub(crate) is_complete: bool,
    #[prost(bool, tag = "7")]
    pub(crate) is_erasing: bool,
}

/// A deleted database was erased early, for lack of space.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Eviction {
    #[prost(string, tag = "1")]
    pub(crate) namespace: String,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    #[prost(string, tag = "3")]
    pub(crate) namespace_uid: String,
    #[prost(uint64, tag = "4")]
    pub(crate) at: u64,
    /// Until then, it should have been kept.
    #[prost(uint64, tag = "5")]
    pub(crate) expires_at: u64,
}

impl Point {
    /// Whether a whole second lies between its end and the start of the next point.
    pub(crate) fn misses_seconds(&self, next_from: u64) -> bool {
        self.until.div_ceil(SECOND) < next_from.div_ceil(SECOND)
    }
}

impl Deleted {
    /// The age at which it is erased.
    pub(crate) fn retention(&self) -> u64 {
        self.expires_at.saturating_sub(self.at)
    }
}

impl Segment {
    /// Its bytes, and the time from its first change to that after `next`.
    pub(crate) fn extent(&self, next: &Point) -> (u64, u64) {
        (self.bytes, next.until.saturating_sub(self.first.until))
    }
}

impl History {
    /// Brings the last segment up to date.
    pub(crate) fn with_head(mut self, head: &Head) -> Self {
        let open = head.open.as_ref();
        if let Some((last, open)) = self.segments.last_mut().zip(open)
            && last.file == open.file
        {
            last.clone_from(open);
        }
        self
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    pub(crate) fn peak(&self) -> u64 {
        self.segments
            .iter()
            .map(|segment| segment.peak)
            .max()
            .unwrap_or(0)
    }

    /// The earliest time that can be restored.
    pub(crate) fn since(&self, head: &Head) -> u64 {
        self.start_of(0, head)
    }

    /// The start of a segment's first content; after the last segment, that of the present one.
    pub(crate) fn start_of(&self, index: usize, head: &Head) -> u64 {
        self.segments
            .get(index)
            .map_or(head.changed_at, |segment| segment.first.from)
    }

    /// The time from which every second can be restored.
    pub(crate) fn exact_since(&self, head: &Head) -> u64 {
        let ends_of_gaps =
            self.segments
                .iter()
                .zip(1..)
                .filter_map(|(segment, next)| match segment.coarse {
                    Some(_) => Some(self.start_of(next, head))
                        .filter(|end| segment.first.misses_seconds(*end)),
                    None => segment.exact_from,
                });
        ends_of_gaps.fold(self.since(head), u64::max)
    }

    /// Its files, apart from objects.
    pub(crate) fn files(&self) -> Vec<Bytes> {
        let mut files = Vec::from_iter(self.segments.iter().map(|segment| segment.file.clone()));
        if let Some(Deleted { database, .. }) = &self.deleted {
            files.extend((!database.is_blobs).then(|| database.file.clone()));
            files.extend(database.journal.iter().map(|journal| journal.file.clone()));
        }
        files
    }
}

pub(crate) fn key(name: &Name, id: u64) -> Bytes {
    format!("{HISTORIES}{name}/{id:016x}").into()
}

pub(crate) fn parse_key(key: &[u8]) -> Option<(Name, u64)> {
    let mut parts = std::str::from_utf8(key)
        .ok()?
        .strip_prefix(HISTORIES)?
        .split('/');
    let name = Name::new(parts.next()?, parts.next()?).ok()?;
    Some((name, u64::from_str_radix(parts.next()?, 16).ok()?))
}

/// The prefixes of a deleted blob store's containers and objects.
pub(crate) fn entries(id: u64) -> [Bytes; 2] {
    [DELETED_CONTAINERS, DELETED_OBJECTS].map(|part| format!("{part}{id:016x}/").into())
}
