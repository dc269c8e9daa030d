//! Snapshots on disk.
//!
//! ```text
//! "EUSTSNAP" | u32 format | u32 crc32 of the format | block .. | end block
//! block: u32 length | u32 crc32 of length and message | Block, protobuf
//! ```
//! Numbers are little endian. The first block is the head, then come a block of the group, blocks of leases, blocks of
//! keys as they were at the compaction point, blocks of revisions since, and the end, which counts what came before it and has the blake3 hash
//! of all of it. A file is written under another
//! name and renamed when it is complete and synced.

mod backup;
mod etcd;
#[cfg(any(test, feature = "fuzzing"))]
pub(super) mod fuzz;
mod proto;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use raft::eraftpb::ConfState;

use super::dir::{sync_dir, write_whole};
use super::log::Position;
use crate::error::{OpenError, StopCause};
use crate::mvcc::State;

pub use backup::Backup;
use reader::{Reader, Unreadable};
#[cfg(test)]
pub(super) use tests::seed;
use writer::Writer;

const MAGIC: &[u8; 8] = b"EUSTSNAP";
/// The format that is written. Formats 1, which had neither group nor leases, and 2, which had no
/// hash, are read too.
const FORMAT: u32 = 3;
/// The first with a hash at its end.
const FORMAT_HASHED: u32 = 3;
const FORMAT_FIRST: u32 = 1;
const EXTENSION: &str = "snapshot";
/// The extension of a received snapshot while it replaces the log and the state.
const INSTALLING: &str = "installing";
/// Blocks are closed at about this size.
const BLOCK_BYTES: usize = 1 << 20;
/// Leases in a block: about as many bytes.
const BLOCK_LEASES: usize = 1 << 16;

/// Unsynced bytes of a snapshot, which the disk writes in a few tens of milliseconds. Without this
/// limit, a sync of the log, and every client, could wait behind hundreds of megabytes.
const UNSYNCED_BYTES: usize = 4 << 20;

/// A file that is synced as it is written.
struct Paced<'a> {
    file: &'a mut File,
    unsynced: usize,
}

impl Write for Paced<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.unsynced += written;
        if self.unsynced >= UNSYNCED_BYTES {
            self.file.sync_data()?;
            self.unsynced = 0;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// How a snapshot is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotFormat {
    /// As this store does, in this version of its format.
    Own(u32),
    /// As etcd does: a database, and its checksum.
    Etcd,
}

/// A snapshot's metadata.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Meta {
    pub(super) cluster_id: u64,
    /// The last entry whose effect is in it.
    pub(super) position: Position,
    /// The group as of that entry.
    pub(super) conf_state: ConfState,
}

impl Meta {
    /// For a backup, which no log continues.
    pub(super) fn of_no_log(cluster_id: u64) -> Self {
        Self {
            cluster_id,
            position: Position { index: 0, term: 0 },
            conf_state: ConfState::default(),
        }
    }
}

/// A snapshot read back.
pub(super) struct Loaded {
    pub(super) meta: Meta,
    pub(super) state: State,
    pub(super) bytes: u64,
    pub(super) format: SnapshotFormat,
    /// The hash of its content: blake3, or the trailing SHA-256 of an etcd snapshot.
    pub(super) hash: [u8; 32],
}

impl Loaded {
    /// The empty state of a member that has joined but not heard from the group yet.
    pub(super) fn nothing(cluster_id: u64) -> Self {
        Self {
            meta: Meta::of_no_log(cluster_id),
            state: State::new(),
            bytes: 0,
            format: SnapshotFormat::Own(FORMAT),
            hash: [0; 32],
        }
    }
}

/// Writes a snapshot, then removes those before it. Returns its size in bytes.
pub(super) fn write(
    dir: &Path,
    meta: &Meta,
    state: &State,
    cancelled: &AtomicBool,
) -> io::Result<u64> {
    let path = dir.join(format!(
        "{:016x}-{:016x}.{EXTENSION}",
        meta.position.index, meta.position.term
    ));
    let mut bytes = 0;
    write_whole(&path, |file| {
        let out = BufWriter::with_capacity(BLOCK_BYTES, Paced { file, unsynced: 0 });
        let mut writer = Writer::new(out, cancelled);
        writer.write_state(meta, state)?;
        bytes = writer.bytes();
        writer.flush()
    })?;
    for old in list(dir)? {
        // A newer one may have been installed from the leader meanwhile. The names sort by index.
        if old < path {
            fs::remove_file(old)?;
        }
    }
    sync_dir(dir)?;
    Ok(bytes)
}

/// Finds the newest snapshot; `None` if there is none.
pub(super) fn newest(dir: &Path) -> Result<Option<PathBuf>, OpenError> {
    let snapshots = list(dir).map_err(OpenError::io("listing", dir))?;
    // The names sort by index.
    Ok(snapshots.into_iter().max())
}

/// Reads a snapshot.
pub(super) fn read(path: &Path) -> Result<Loaded, OpenError> {
    let (file, bytes) = open(path)?;
    let mut reader = Reader::new(BufReader::with_capacity(BLOCK_BYTES, file), bytes);
    let contents = reader.read_state().map_err(|why| refused(path, why))?;
    Ok(Loaded {
        meta: contents.meta,
        state: contents.state,
        bytes,
        format: SnapshotFormat::Own(contents.format),
        hash: contents.hash,
    })
}

/// Checks a snapshot's checksums.
pub(super) fn verify(path: &Path) -> Result<(), OpenError> {
    let (file, bytes) = open(path)?;
    Reader::new(BufReader::new(file), bytes)
        .verify()
        .map_err(|why| refused(path, why))
}

/// Reads a backup of this store or of etcd.
pub(super) fn read_backup(path: &Path) -> Result<Loaded, OpenError> {
    let (mut file, bytes) = open(path)?;
    if !etcd::is_database(&mut file).map_err(OpenError::io("reading", path))? {
        return read(path);
    }
    let (state, hash) = etcd::read_saved(file, bytes).map_err(|why| refused(path, why))?;
    Ok(Loaded {
        meta: Meta::of_no_log(0),
        state,
        bytes,
        format: SnapshotFormat::Etcd,
        hash,
    })
}

fn open(path: &Path) -> Result<(File, u64), OpenError> {
    let file = File::open(path).map_err(OpenError::io("opening", path))?;
    let metadata = file.metadata().map_err(OpenError::io("measuring", path))?;
    Ok((file, metadata.len()))
}

fn refused(path: &Path, why: Unreadable) -> OpenError {
    match why {
        Unreadable::Format(found) => OpenError::UnknownFormat {
            file: path.to_owned(),
            found,
            supported: FORMAT,
        },
        Unreadable::Corrupt(what) => OpenError::Corrupt {
            file: path.to_owned(),
            what,
        },
        Unreadable::Io(error) => OpenError::io("reading", path)(error),
    }
}

/// Makes a received snapshot this member's own, and calls `install` to reset the log on the way.
/// Until that is done, the file has a special name, which tells a restart after a crash to resume
/// from it.
pub(super) fn keep(
    received: &Path,
    position: Position,
    install: &mut dyn FnMut() -> Result<(), StopCause>,
) -> Result<(), StopCause> {
    let installing = received.with_file_name(format!(
        "{:016x}-{:016x}.{INSTALLING}",
        position.index, position.term
    ));
    rename(received, &installing)?;
    install()?;
    finish_keeping(&installing)
}

/// The last step of [`keep`]: what is installed becomes the newest snapshot.
pub(super) fn finish_keeping(installing: &Path) -> Result<(), StopCause> {
    rename(installing, &installing.with_extension(EXTENSION))
}

/// A snapshot whose installation a crash interrupted.
pub(super) fn interrupted(dir: &Path) -> Result<Option<PathBuf>, OpenError> {
    let found = list_of(dir, INSTALLING).map_err(OpenError::io("listing", dir))?;
    Ok(found.into_iter().max())
}

/// Removes what crashes during [`write`] have left. No snapshot may be in progress.
pub(super) fn remove_unfinished(dir: &Path) -> io::Result<()> {
    list_of(dir, "tmp")?
        .into_iter()
        .try_for_each(fs::remove_file)
}

fn rename(from: &Path, to: &Path) -> Result<(), StopCause> {
    fs::rename(from, to)
        .and_then(|()| sync_dir(to.parent().unwrap_or(Path::new("."))))
        .map_err(|error| StopCause::Disk {
            what: format!("renaming {} to {}", from.display(), to.display()),
            error: error.to_string().into(),
        })
}

fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    list_of(dir, EXTENSION)
}

fn list_of(dir: &Path, wanted: &str) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for file in fs::read_dir(dir)? {
        let path = file?.path();
        if path
            .extension()
            .is_some_and(|extension| extension == wanted)
        {
            found.push(path);
        }
    }
    Ok(found)
}
