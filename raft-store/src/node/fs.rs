//! The file system as raft-engine sees it.
//!
//! Three things differ from its default. A write that finds the disk full uses the [`Reserve`]. A failed sync is remembered and reported to the caller of the write, where
//! raft-engine would panic; from then on every sync fails, since what the disk holds is unknown. And space for a log
//! file is not only reserved but filled with zeros: a sync of a reserved stretch has to write the file system's
//! journal too, every time, while a sync over written zeros writes the data alone.
//!
//! A sync also fails if the file is no longer at its path. The kernel accepts writes to a deleted or unmounted file, but the
//! next start would not find them.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use raft_engine::env::{DefaultFileSystem, FileSystem, Handle, Permission, WriteExt};

use super::floor::{EXTENSIONS, Floor, newest_files};
use super::reserve::{Reserve, is_full};
use crate::metrics::Metrics;

/// Zeros are written in pieces of this size.
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// The state of the log's disk: whether a sync has ever failed, whether it is full, how long syncs take.
#[derive(Debug)]
pub(crate) struct DiskHealth {
    failed: OnceLock<Arc<str>>,
    pub(crate) reserve: Reserve,
    pub(super) metrics: Arc<Metrics>,
    #[cfg(test)]
    pub(super) fail_syncs: std::sync::atomic::AtomicBool,
    #[cfg(test)]
    pub(super) power_cut: OnceLock<super::log::power_cut::Recorder>,
}

impl DiskHealth {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self {
            failed: OnceLock::new(),
            reserve: Reserve::new(data_dir),
            metrics: Arc::default(),
            #[cfg(test)]
            fail_syncs: false.into(),
            #[cfg(test)]
            power_cut: OnceLock::new(),
        }
    }

    /// The first failure, if there was one.
    pub(super) fn failure(&self) -> Option<Arc<str>> {
        self.failed.get().cloned()
    }

    fn note(&self, result: io::Result<()>) {
        #[cfg(test)]
        let result = if self.fail_syncs.load(std::sync::atomic::Ordering::SeqCst) {
            Err(io::Error::other("a fault injected by a test"))
        } else {
            result
        };
        if let Err(error) = result {
            // The first failure is the one that matters.
            let _ = self.failed.set(error.to_string().into());
        }
    }
}

type Inner = DefaultFileSystem;
type InnerHandle = <Inner as FileSystem>::Handle;
type InnerReader = <Inner as FileSystem>::Reader;
type InnerWriter = <Inner as FileSystem>::Writer;

/// See the module.
pub(super) struct LogFileSystem {
    pub(super) health: Arc<DiskHealth>,
    pub(super) floor: Floor,
}

/// An open log file.
pub(super) struct LogHandle {
    inner: Arc<InnerHandle>,
    /// It belongs to the queue of rewritten entries.
    is_rewrite: bool,
    path: PathBuf,
    /// See [`file_id`].
    id: Option<(u64, u64)>,
    health: Arc<DiskHealth>,
}

/// The device and inode of the file at `path`, if there is one.
fn file_id(path: &Path) -> io::Result<Option<(u64, u64)>> {
    match path.metadata() {
        Ok(found) => Ok(Some((found.dev(), found.ino()))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

impl LogHandle {
    fn check_in_place(&self) -> io::Result<()> {
        match file_id(&self.path)? {
            Some(id) if Some(id) == self.id => Ok(()),
            _ => Err(io::Error::other(
                "its files were deleted, moved or unmounted",
            )),
        }
    }
}

impl LogFileSystem {
    /// Syncs the files that are appended to. raft-engine syncs neither the header of a queue's first file, nor records that
    /// it recovers from the page cache after a crash of the process.
    pub(super) fn sync_newest(&self, dir: &Path) -> io::Result<()> {
        for file in newest_files(dir)? {
            self.open(file, Permission::ReadWrite)?.sync()?;
        }
        match self.health.failure() {
            Some(error) => Err(io::Error::other(error.to_string())),
            None => Ok(()),
        }
    }

    fn wrap(&self, inner: InnerHandle, path: &Path) -> io::Result<LogHandle> {
        Ok(LogHandle {
            inner: Arc::new(inner),
            is_rewrite: path.extension() == Some(EXTENSIONS[1].as_ref()),
            path: path.to_owned(),
            id: file_id(path)?,
            health: self.health.clone(),
        })
    }
}

impl FileSystem for LogFileSystem {
    type Handle = LogHandle;
    type Reader = LogReader;
    type Writer = LogWriter;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<LogHandle> {
        let (path, reserve) = (path.as_ref(), &self.health.reserve);
        let inner = reserve.write(0, || Inner {}.create(path))?;
        reserve.write(0, || self.floor.created(path))?;
        self.wrap(inner, path)
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<LogHandle> {
        let inner = Inner {}.open(&path, permission)?;
        self.wrap(inner, path.as_ref())
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        Inner {}.delete(path)
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        Inner {}.rename(from, to)
    }

    fn new_reader(&self, handle: Arc<LogHandle>) -> io::Result<LogReader> {
        Inner {}.new_reader(handle.inner.clone()).map(LogReader)
    }

    fn new_writer(&self, handle: Arc<LogHandle>) -> io::Result<LogWriter> {
        Inner {}
            .new_writer(handle.inner.clone())
            .map(|inner| LogWriter {
                inner,
                health: handle.health.clone(),
                sync_each: handle.is_rewrite.then_some(handle),
            })
    }
}

impl Handle for LogHandle {
    fn truncate(&self, offset: usize) -> io::Result<()> {
        Handle::truncate(&*self.inner, offset)
    }

    fn file_size(&self) -> io::Result<usize> {
        self.inner.file_size()
    }

    fn sync(&self) -> io::Result<()> {
        let began = Instant::now();
        let synced = Handle::sync(&*self.inner);
        self.health
            .note(synced.and_then(|()| self.check_in_place()));
        self.health.metrics.sync(began.elapsed());
        #[cfg(test)]
        if let Some(recorder) = self.health.power_cut.get() {
            recorder.synced(&self.path);
        }
        Ok(())
    }
}

/// Reads a log file.
pub(super) struct LogReader(InnerReader);

impl Read for LogReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.0.read(buf)
    }
}

impl Seek for LogReader {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.0.seek(to)
    }
}

/// Writes a log file.
pub(super) struct LogWriter {
    inner: InnerWriter,
    health: Arc<DiskHealth>,
    /// The file, if each write is synced. raft-engine rewrites several records per sync, and after a power cut the audit
    /// would take an intact record behind a torn one for damage.
    sync_each: Option<Arc<LogHandle>>,
}

impl Write for LogWriter {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        // A failed write does not move the offset, so the next attempt overwrites whatever part of it was written.
        let reserve = &self.health.reserve;
        let written = reserve.write(buf.len(), || {
            reserve.take_simulated(buf.len() as u64)?;
            self.inner.write(buf)
        })?;
        if let Some(file) = &self.sync_each {
            file.sync()?;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

impl Seek for LogWriter {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.inner.seek(to)
    }
}

impl WriteExt for LogWriter {
    fn truncate(&mut self, offset: usize) -> io::Result<()> {
        WriteExt::truncate(&mut self.inner, offset)
    }

    fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
        let back = self.inner.stream_position()?;
        self.inner.seek(SeekFrom::Start(offset as u64))?;
        let mut left = size;
        let filled = loop {
            if left == 0 {
                break Ok(());
            }
            let piece = &ZEROS[..left.min(ZEROS.len())];
            // Not from the reserve: the write that follows takes only what it needs.
            if let Err(error) = self.inner.write_all(piece) {
                break Err(error);
            }
            left -= piece.len();
        };
        self.inner.seek(SeekFrom::Start(back))?;
        match filled {
            Err(error) if is_full(&error) => {
                self.health.reserve.note_full();
                Ok(())
            }
            other => other,
        }
    }
}
