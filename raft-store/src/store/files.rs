//! The handle's methods for replicated files.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::{Store, misanswered};
use crate::command::Command;
use crate::error::Error;
use crate::file::{FileId, FileOp};
use crate::kv::KeyRange;
use crate::mvcc::{self, Outcome};
use crate::node::{self, FileReader, FileView};
use crate::txn::{RangeRequest, Txn, TxnResponse};

const NO_FILES: &str = "this store has no files";

impl Store {
    /// As [`Store::txn`], and applies `ops` in order if the transaction's conditions hold. The quota does not cover files, and
    /// a member stops if its disk has no space for them, so the caller must limit both.
    ///
    /// # Errors
    /// As there, and [`Error::Unavailable`] without [`crate::Config::files`].
    pub async fn txn_with_files(&self, txn: Txn, ops: Vec<FileOp>) -> Result<TxnResponse, Error> {
        let config = &self.inner.config;
        if !config.files {
            return Err(Error::Unavailable { what: NO_FILES });
        }
        let bytes = FileOp::check_all(&ops)?
            + txn.check_bounds(config.txn_ops_max, config.request_bytes_max)?;
        if bytes > config.request_bytes_max {
            return Err(Error::TooLarge {
                what: "a transaction's size in bytes",
                size: bytes,
                max: config.request_bytes_max,
            });
        }
        mvcc::check_txn(&txn)?;
        let command = Command::FileTxn(txn, ops);
        match self.propose("a transaction", bytes, &command).await? {
            Outcome::Txn(outcome) => outcome,
            other => Err(misanswered(&other)),
        }
    }

    /// Opens a file for reading. It has at least the changes of every transaction that a read of the keys has shown, and
    /// continues to change. Read only after [`Store::read_index`]: after a restart, files can be incomplete until then. Blocks.
    ///
    /// # Errors
    /// If the file does not exist, or cannot be read.
    pub fn open_file(&self, id: FileId) -> io::Result<FileReader> {
        FileReader::open(self.files()?, id)
    }

    /// Reads a key and a file as of one moment. `select` gets the key's value and chooses the file. Use it only after
    /// [`Store::read_index`]. Blocks.
    ///
    /// # Errors
    /// As [`Store::open_file`].
    pub fn view_file(
        &self,
        key: Bytes,
        select: impl FnOnce(&Bytes) -> Option<FileId>,
    ) -> io::Result<Option<FileView>> {
        let mut files = self.files()?.lock();
        let found = self.read_local(&RangeRequest::new(KeyRange::key(key)));
        let found = found.map_err(io::Error::other)?.kvs;
        let Some(id) = found.first().and_then(|kv| select(&kv.value)) else {
            return Ok(None);
        };
        let view = files.view(self.files()?, Some(id));
        drop(files);
        view.open(id).map(Some)
    }

    /// For checks and repairs; not part of the public interface.
    #[doc(hidden)]
    pub fn files(&self) -> io::Result<&Arc<node::Files>> {
        self.check_running().map_err(io::Error::other)?;
        let files = self.inner.shared.files.as_ref();
        files.ok_or_else(|| io::Error::other(NO_FILES))
    }
}
