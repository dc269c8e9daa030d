//! Replicated files: the part of a member's state that is on disk.
//!
//! Applying an entry writes to the files without a sync. They are synced before a snapshot of the keys is written, so after a
//! crash they hold everything up to the snapshot, and any part of what followed. Replaying the log repairs that, because no
//! change depends on a file's content.
//!
//! ```text
//! SIZES              the list of the files
//! files/             one file per ID, its checksums, and a marker while it is damaged
//! files.incoming/    those of a snapshot that is being received
//! files.installing/  those of the snapshot that is being installed
//! files.tmp/         what views need, and directories that are being removed; emptied at the start
//! ```

mod checksums;
#[cfg(any(test, feature = "fuzzing"))]
pub(super) mod fuzz;
mod offline;
mod reader;
mod repair;
mod sizes;
mod stream;
#[cfg(test)]
mod tests;
mod view;

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::dir::sync_dir;
use super::stage::absent;
use crate::command::Command;
use crate::file::{FileId, FileOp};
use crate::mvcc::Outcome;

pub(crate) use checksums::BLOCK_BYTES;
pub(super) use offline::Replayed;
pub use reader::FileReader;
pub use repair::Damaged;
pub(crate) use repair::{BlockSource, CHUNK_BLOCKS, Copies};
pub(super) use stream::{Unpacker, pack};
pub use view::FileView;
pub(crate) use view::View;

const FILES: &str = "files";
const INCOMING: &str = "files.incoming";
const INSTALLING: &str = "files.installing";
const TEMPORARY: &str = "files.tmp";

/// The size of the chunks in which a file is read.
pub const CHUNK_BYTES: usize = 1 << 20;
/// Freeing a larger file's blocks would delay the member's thread noticeably.
const FREE_INLINE_BYTES_MAX: u64 = 16 << 20;
/// How long a member that has received a snapshot may need to read the log behind it.
const CATCH_UP: Duration = Duration::from_secs(30);

/// A member's files.
#[derive(Default)]
pub struct Files {
    root: PathBuf,
    group: u64,
    inner: Mutex<Inner>,
    /// Held during a sync. Locked before `inner`.
    syncing: Mutex<()>,
    /// Held during a repair. Locked before `inner`.
    repairing: Mutex<()>,
    pub(crate) source: OnceLock<Box<dyn BlockSource>>,
    suspected: Notify,
    repaired_bytes: AtomicU64,
    pub(crate) received_bytes: AtomicU64,
}

#[derive(Default)]
struct Inner {
    sizes: sizes::Sizes,
    /// Whether the next start would find a valid list of the sizes.
    has_stored_sizes: bool,
    /// The files have the changes of the log up to at least this entry.
    applied: u64,
    /// The last entry that may have been applied before the start.
    replay_until: u64,
    findings: repair::Findings,
    /// After a failed sync, a later one that succeeds proves nothing.
    has_sync_failed: bool,
    /// The directory may belong to another member by now.
    is_closed: bool,
    /// Changed since they were last synced.
    dirty: HashSet<FileId>,
    views: Vec<Weak<View>>,
    /// When a view of all files was last seen open.
    last_transfer: Option<Instant>,
}

/// Exclusive access. It is held while the keys change too, so that a view sees keys and files of one moment.
pub(crate) struct Locked<'a> {
    files: &'a Files,
    inner: MutexGuard<'a, Inner>,
}

impl Files {
    /// Prepares a new member's directory.
    pub(super) fn create(root: &Path) -> io::Result<()> {
        fs::create_dir_all(root.join(FILES))?;
        sync_dir(root)
    }

    /// Whether the member in `root` has files.
    pub(super) fn exist(root: &Path) -> bool {
        root.join(FILES).is_dir() || root.join(INSTALLING).is_dir()
    }

    /// Opens them for a snapshot of `group` at `index`. `is_installing` says that the installation of a snapshot was interrupted, and is to be finished.
    pub(super) fn open(
        root: &Path,
        group: u64,
        index: u64,
        is_installing: bool,
    ) -> io::Result<Self> {
        let files = Self {
            root: root.to_owned(),
            group,
            ..Self::default()
        };
        for stale in [TEMPORARY, INCOMING] {
            absent(fs::remove_dir_all(root.join(stale)))?;
        }
        fs::create_dir(root.join(TEMPORARY))?;
        if !is_installing {
            absent(fs::remove_dir_all(root.join(INSTALLING)))?;
        } else if root.join(INSTALLING).exists() {
            files.lock().install(index)?;
        }
        files.lock().load(index, sizes::read(root, group, index))?;
        Ok(files)
    }

    /// Sets the last entry that the log had at the start.
    pub(super) fn replay_until(&self, index: u64) {
        self.inner.lock().replay_until = index;
    }

    /// Ends reads and repairs, because the member has stopped.
    pub(super) fn close(&self) {
        self.inner.lock().is_closed = true;
    }

    /// The files and their sizes as of now, by ID.
    pub fn sizes(&self) -> impl Iterator<Item = (FileId, u64)> + Send + use<> {
        self.inner.lock().sizes.clone().into_iter()
    }

    /// Stores the list of the files unless a valid one exists. Use it only after [`crate::Store::read_index`]. Blocks.
    pub fn store_sizes(&self) -> io::Result<()> {
        if self.inner.lock().has_stored_sizes {
            return Ok(());
        }
        self.sync(0, &false.into())
    }

    pub(crate) fn lock(&self) -> Locked<'_> {
        Locked {
            files: self,
            inner: self.inner.lock(),
        }
    }

    /// Makes all changes so far durable, which include those up to the entry `index`.
    pub(super) fn sync(&self, index: u64, cancelled: &AtomicBool) -> io::Result<()> {
        let _exclusive = self.syncing.lock();
        let mut inner = self.inner.lock();
        if inner.has_sync_failed {
            return Err(io::Error::other("an earlier sync of the files failed"));
        }
        inner.applied = index.max(inner.applied);
        inner.has_stored_sizes = true;
        let (dirty, sizes, index) = (
            std::mem::take(&mut inner.dirty),
            inner.sizes.clone(),
            inner.applied,
        );
        drop(inner);
        let sync = || {
            for id in dirty {
                if cancelled.load(Ordering::Relaxed) {
                    return Err(ErrorKind::Interrupted.into());
                }
                let data = path(&self.root, id);
                for path in [checksums::path(&data), data] {
                    absent(File::open(path).and_then(|file| file.sync_data()))?;
                }
            }
            absent(sync_dir(&self.root.join(FILES)))
        };
        // The kind is dropped: after any failed sync the files' content is unknown, also if the disk was only full.
        sync().map_err(|error| {
            self.inner.lock().has_sync_failed = true;
            io::Error::other(format!("syncing the files: {error}"))
        })?;
        sizes::write(&self.root, self.group, index, &sizes)
    }

    /// Begins to receive the files of a snapshot.
    pub(super) fn receive(&self) -> io::Result<Unpacker> {
        self.discard_received();
        let dir = self.root.join(INCOMING);
        fs::create_dir(&dir)?;
        Ok(Unpacker::new(dir, Some(self.root.join(FILES))))
    }

    /// Begins to restore the files of a backup into a new member's directory.
    pub(super) fn restore(root: &Path) -> io::Result<Unpacker> {
        Self::create(root)?;
        Ok(Unpacker::new(root.join(FILES), None))
    }

    /// Removes received files, unless their installation has begun.
    pub(super) fn discard_received(&self) {
        // What is left is removed at the next start.
        let _ = discard(&self.root, INCOMING);
    }

    /// Whether another member probably needs the log behind a snapshot that it is being sent.
    pub(super) fn is_transferring(&self) -> bool {
        let mut inner = self.inner.lock();
        let mut views = inner.views.iter().filter_map(Weak::upgrade);
        if views.any(|view| view.is_of_all()) {
            inner.last_transfer = Some(Instant::now());
        }
        inner
            .last_transfer
            .is_some_and(|at| at.elapsed() < CATCH_UP)
    }
}

impl Locked<'_> {
    fn load(&mut self, index: u64, stored: Option<sizes::Sizes>) -> io::Result<()> {
        *self.inner = Inner {
            has_stored_sizes: stored.is_some(),
            sizes: stored.map_or_else(|| sizes::list(&self.files.root, ""), Ok)?,
            applied: index,
            ..Inner::default()
        };
        self.suspect_marked()
    }

    fn size(&self, id: FileId) -> Option<u64> {
        self.inner.sizes.get(&id).copied()
    }

    /// Applies the changes that the command at `index` carries, if its transaction succeeded.
    pub(super) fn apply_command(
        &mut self,
        index: u64,
        command: &Command,
        outcome: &Outcome,
    ) -> io::Result<()> {
        self.inner.applied = index;
        self.apply(changes(command, outcome))
    }

    fn apply(&mut self, ops: &[FileOp]) -> io::Result<()> {
        self.inner.views.retain(|view| view.strong_count() > 0);
        let views: Vec<_> = self.inner.views.iter().filter_map(Weak::upgrade).collect();
        let mut open: Option<(FileId, checksums::Writer)> = None;
        for op in ops {
            let id = op.file();
            self.inner.findings.record(op);
            if let FileOp::Remove(_) = op {
                views.iter().for_each(|view| view.preserve(op));
                open = None;
                self.inner.dirty.remove(&id);
                sizes::apply(&mut self.inner.sizes, op);
                let data = path(&self.files.root, id);
                absent(fs::remove_file(repair::marker(&data)))?;
                absent(fs::remove_file(checksums::path(&data)))?;
                absent(remove(&data))?;
                continue;
            }
            let mut file = match open.take() {
                Some((known, file)) if known == id => file,
                _ => self.writer(id)?,
            };
            views.iter().for_each(|view| view.preserve(op));
            // In a file with known damage, a mismatch is not taken for a torn write.
            file.is_replaying = self.inner.applied <= self.inner.replay_until
                && !repair::marker(&path(&self.files.root, id)).exists();
            self.inner.dirty.insert(id);
            match op {
                FileOp::Write(_, offset, data) => file.write(*offset, data)?,
                FileOp::Resize(_, size) => file.resize(*size)?,
                FileOp::Remove(_) => {}
            }
            sizes::apply(&mut self.inner.sizes, op);
            self.suspect_mismatches(id, &mut file);
            open = Some((id, file));
        }
        Ok(())
    }

    /// A view of one file, or of all, that later changes do not affect. Does no I/O.
    pub(crate) fn view(&mut self, files: &Arc<Files>, only: Option<FileId>) -> Arc<View> {
        let view = Arc::new(View::new(files.clone(), self.inner.sizes.clone(), only));
        if only.is_none() {
            self.inner.last_transfer = Some(Instant::now());
        }
        self.inner.views.retain(|view| view.strong_count() > 0);
        self.inner.views.push(Arc::downgrade(&view));
        view
    }

    /// The first step of installing a snapshot, before the snapshot's own file is marked.
    pub(super) fn claim_received(&mut self) -> io::Result<()> {
        fs::rename(
            self.files.root.join(INCOMING),
            self.files.root.join(INSTALLING),
        )?;
        sync_dir(&self.files.root)
    }

    /// Replaces the files by the claimed ones, which are of the entry `index`.
    pub(super) fn install(&mut self, index: u64) -> io::Result<()> {
        for view in self.inner.views.drain(..).filter_map(|view| view.upgrade()) {
            view.invalidate("a snapshot has replaced the files");
        }
        absent(discard(&self.files.root, FILES))?;
        fs::rename(
            self.files.root.join(INSTALLING),
            self.files.root.join(FILES),
        )?;
        sync_dir(&self.files.root)?;
        // The task that waits for this also stores the sizes.
        self.files.suspected.notify_one();
        self.load(index, None)
    }
}

/// The changes that a command with this outcome makes.
pub(super) fn changes<'a>(command: &'a Command, outcome: &Outcome) -> &'a [FileOp] {
    match (command, outcome) {
        (Command::FileTxn(_, ops), Outcome::Txn(Ok(response))) if response.succeeded => ops,
        _ => &[],
    }
}

fn path(root: &Path, id: FileId) -> PathBuf {
    root.join(FILES).join(id.to_string())
}

fn temporary_path(root: &Path) -> PathBuf {
    let name = FileId(rand::random()).to_string();
    root.join(TEMPORARY).join(name)
}

fn remove(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    fs::remove_file(path)?;
    if file.metadata()?.len() > FREE_INLINE_BYTES_MAX {
        // Closing it frees the blocks. If there is no thread, that happens here.
        drop(thread::Builder::new().spawn(move || drop(file)));
    }
    Ok(())
}

/// Moves a directory away at once, and removes it in the background.
fn discard(root: &Path, dir: &str) -> io::Result<()> {
    let moved = temporary_path(root);
    fs::rename(root.join(dir), &moved)?;
    // What is left is removed at the next start.
    drop(thread::Builder::new().spawn(move || fs::remove_dir_all(moved)));
    Ok(())
}
