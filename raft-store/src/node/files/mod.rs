//! Replicated files: the part of a member's state that is on disk.
//!
//! Applying an entry writes to the files without a sync. They are synced before a snapshot of the keys is written, so after a
//! crash they hold everything up to the snapshot, and any part of what followed. Replaying the log repairs that, because no
//! change depends on a file's content.
//!
//! ```text
//! files/             one file per ID, and its checksums
//! files.incoming/    those of a snapshot that is being received
//! files.installing/  those of the snapshot that is being installed
//! files.tmp/         what views need, and directories that are being removed; emptied at the start
//! ```

mod checksums;
mod reader;
mod stream;
#[cfg(test)]
mod tests;
mod view;

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

use super::dir::sync_dir;
use super::stage::absent;
use crate::command::Command;
use crate::file::{FileId, FileOp};
use crate::mvcc::Outcome;

pub use reader::FileReader;
pub(super) use stream::{Unpacker, pack};
pub use view::FileView;
pub(crate) use view::View;

const FILES: &str = "files";
const INCOMING: &str = "files.incoming";
const INSTALLING: &str = "files.installing";
const TEMPORARY: &str = "files.tmp";

/// Freeing a larger file's blocks would delay the member's thread noticeably.
const FREE_INLINE_BYTES_MAX: u64 = 16 << 20;
/// How long a member that has received a snapshot may need to read the log behind it.
const CATCH_UP: Duration = Duration::from_secs(30);

/// A member's files.
pub(crate) struct Files {
    root: PathBuf,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    /// Changed since they were last synced.
    dirty: HashSet<FileId>,
    views: Vec<Weak<View>>,
    /// When a view of all files was last seen open.
    last_transfer: Option<Instant>,
}

/// Exclusive access. It is held while the keys change too, so that a view sees keys and files of one moment.
pub(crate) struct Locked<'a> {
    root: &'a Path,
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

    /// Opens them. `is_installing` says that the installation of a snapshot was interrupted, and is to be finished.
    pub(super) fn open(root: &Path, is_installing: bool) -> io::Result<Self> {
        let files = Self {
            root: root.to_owned(),
            inner: Mutex::default(),
        };
        for stale in [TEMPORARY, INCOMING] {
            absent(fs::remove_dir_all(root.join(stale)))?;
        }
        fs::create_dir(root.join(TEMPORARY))?;
        if !is_installing {
            absent(fs::remove_dir_all(root.join(INSTALLING)))?;
        } else if root.join(INSTALLING).exists() {
            files.lock().install()?;
        }
        Ok(files)
    }

    pub(crate) fn lock(&self) -> Locked<'_> {
        Locked {
            root: &self.root,
            inner: self.inner.lock(),
        }
    }

    /// Makes all changes so far durable.
    pub(super) fn sync(&self, cancelled: &AtomicBool) -> io::Result<()> {
        let dirty = std::mem::take(&mut self.inner.lock().dirty);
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
        sync().map_err(|error| io::Error::other(format!("syncing the files: {error}")))
    }

    /// Begins to receive the files of a snapshot.
    pub(super) fn receive(&self) -> io::Result<Unpacker> {
        self.discard_received();
        let dir = self.root.join(INCOMING);
        fs::create_dir(&dir)?;
        Ok(Unpacker::new(dir))
    }

    /// Begins to restore the files of a backup into a new member's directory.
    pub(super) fn restore(root: &Path) -> io::Result<Unpacker> {
        Self::create(root)?;
        Ok(Unpacker::new(root.join(FILES)))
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
    /// Applies the changes that a command carries, if its transaction succeeded.
    pub(super) fn apply_command(&mut self, command: &Command, outcome: &Outcome) -> io::Result<()> {
        match (command, outcome) {
            (Command::FileTxn(_, ops), Outcome::Txn(Ok(response))) if response.succeeded => {
                self.apply(ops)
            }
            _ => Ok(()),
        }
    }

    fn apply(&mut self, ops: &[FileOp]) -> io::Result<()> {
        self.inner.views.retain(|view| view.strong_count() > 0);
        let views: Vec<_> = self.inner.views.iter().filter_map(Weak::upgrade).collect();
        let mut open: Option<(FileId, checksums::Writer)> = None;
        for op in ops {
            let id = op.file();
            views.iter().for_each(|view| view.preserve(op));
            if let FileOp::Remove(_) = op {
                open = None;
                self.inner.dirty.remove(&id);
                let data = path(self.root, id);
                absent(fs::remove_file(checksums::path(&data)))?;
                absent(remove(&data))?;
                continue;
            }
            let file = match open.take() {
                Some((known, file)) if known == id => file,
                _ => checksums::Writer::open(&path(self.root, id))?,
            };
            self.inner.dirty.insert(id);
            match op {
                FileOp::Write(_, offset, data) => file.write(*offset, data)?,
                FileOp::Resize(_, size) => file.resize(*size)?,
                FileOp::Remove(_) => {}
            }
            open = Some((id, file));
        }
        Ok(())
    }

    /// A view of one file, or of all, that later changes do not affect. Does no I/O.
    pub(crate) fn view(&mut self, only: Option<FileId>) -> Arc<View> {
        let view = Arc::new(View::new(self.root, only));
        if only.is_none() {
            self.inner.last_transfer = Some(Instant::now());
        }
        self.inner.views.retain(|view| view.strong_count() > 0);
        self.inner.views.push(Arc::downgrade(&view));
        view
    }

    /// The first step of installing a snapshot, before the snapshot's own file is marked.
    pub(super) fn claim_received(&mut self) -> io::Result<()> {
        fs::rename(self.root.join(INCOMING), self.root.join(INSTALLING))?;
        sync_dir(self.root)
    }

    /// Replaces the files by the claimed ones.
    pub(super) fn install(&mut self) -> io::Result<()> {
        for view in self.inner.views.drain(..).filter_map(|view| view.upgrade()) {
            view.invalidate("a snapshot has replaced the files");
        }
        self.inner.dirty.clear();
        absent(discard(self.root, FILES))?;
        fs::rename(self.root.join(INSTALLING), self.root.join(FILES))?;
        sync_dir(self.root)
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
