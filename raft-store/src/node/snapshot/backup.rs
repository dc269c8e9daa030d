//! A snapshot that leaves the member as a stream of bytes.

use std::io::{self, Write};
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Arc, OnceLock};
use std::thread;

use bytes::Bytes;

use super::writer::Writer;
use super::{BLOCK_BYTES, Meta, etcd};
use crate::file::FileId;
use crate::mvcc::State;
use crate::node::{Frozen, files};

/// A snapshot as a stream: the bytes of its file, in chunks of about 1 MiB. Getting the next one may block; they are made
/// no faster than they are taken.
pub struct Backup {
    source: Option<Source>,
    bytes_about: u64,
    chunks: Option<Receiver<io::Result<Bytes>>>,
    damaged: Arc<OnceLock<Vec<FileId>>>,
}

/// The content to stream, by format.
enum Source {
    Own(Meta, Frozen),
    Etcd(State),
}

impl Backup {
    pub(crate) fn new(meta: Meta, content: Frozen) -> Self {
        Self {
            bytes_about: content.state.db_bytes() as u64,
            source: Some(Source::Own(meta, content)),
            damaged: Arc::default(),
            chunks: None,
        }
    }

    /// One that etcd can read.
    pub(crate) fn for_etcd(state: State) -> Self {
        Self {
            bytes_about: state.db_bytes() as u64,
            source: Some(Source::Etcd(state)),
            damaged: Arc::default(),
            chunks: None,
        }
    }

    /// About how many bytes it will be, not counting files.
    pub fn bytes_about(&self) -> u64 {
        self.bytes_about
    }

    /// After the last chunk: the files with damage that could not be repaired. They are restored as damaged.
    pub fn damaged_files(&self) -> &[FileId] {
        self.damaged.get().map_or(&[], Vec::as_slice)
    }

    fn start(&self, source: Source) -> io::Result<Receiver<io::Result<Bytes>>> {
        let damaged = self.damaged.clone();
        let (sender, chunks) = mpsc::sync_channel(2);
        thread::Builder::new()
            .name("raft-backup".to_owned())
            .spawn(move || {
                let out = Chunks {
                    sender: sender.clone(),
                    chunk: Vec::new(),
                };
                let written = write(&source, out, &damaged);
                if let Err(error) = written {
                    // Fails if the receiver is gone, which is what stopped the writing.
                    let _ = sender.send(Err(error));
                }
            })?;
        Ok(chunks)
    }
}

fn write(source: &Source, mut out: Chunks, damaged: &OnceLock<Vec<FileId>>) -> io::Result<()> {
    match source {
        Source::Own(meta, Frozen { state, files }) => {
            if let Some(view) = files {
                let found = files::pack(view, meta.position.index > 0, &mut out)?;
                damaged.get_or_init(|| found);
            }
            let cancelled = AtomicBool::new(false);
            let mut writer = Writer::new(out, &cancelled);
            writer.write_state(meta, state)?;
            writer.flush()
        }
        Source::Etcd(state) => {
            etcd::write(state, &mut out)?;
            out.flush()
        }
    }
}

impl Iterator for Backup {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(source) = self.source.take() {
            match self.start(source) {
                Ok(chunks) => self.chunks = Some(chunks),
                Err(error) => return Some(Err(error)),
            }
        }
        self.chunks.as_ref()?.recv().ok()
    }
}

impl std::fmt::Debug for Backup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Backup")
            .field("bytes_about", &self.bytes_about)
            .finish_non_exhaustive()
    }
}

/// Hands on what is written, a chunk at a time.
struct Chunks {
    sender: SyncSender<io::Result<Bytes>>,
    chunk: Vec<u8>,
}

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.chunk.extend_from_slice(bytes);
        if self.chunk.len() >= BLOCK_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        let chunk = std::mem::take(&mut self.chunk);
        self.sender
            .send(Ok(chunk.into()))
            .map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))
    }
}
