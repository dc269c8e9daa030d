//! Detects a log that has lost synced writes at its end, which would otherwise look like a crash during a write.
//!
//! Each write has a serial number, which is copied to a file after the sync. That file is never synced, so after a power cut it may
//! be behind the log or unreadable, but it is never ahead.
//!
//! ```text
//! SYNCED: u64 serial number | u64 its complement
//! ```
//! Numbers are little endian.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::error::OpenError;

/// In the log's directory, so that it is replaced with the log.
const FILE: &str = "SYNCED";
pub(super) const KEY: &[u8] = b"serial";

pub(super) struct Serial {
    last: AtomicU64,
    /// `None` if it could not be created, as on a full disk.
    file: Option<File>,
}

impl Serial {
    /// `in_log` is the value of [`KEY`], which earlier releases do not write.
    pub(super) fn check(dir: &Path, in_log: &[u8]) -> Result<Self, OpenError> {
        let number = |bytes: Option<&[u8; 8]>| bytes.map_or(0, |bytes| u64::from_le_bytes(*bytes));
        let (path, last) = (dir.join(FILE), number(in_log.first_chunk()));
        let bytes = fs::read(&path).unwrap_or_default();
        let synced = number(bytes.first_chunk());
        if synced == !number(bytes.last_chunk()) && synced > last {
            let what = format!(
                "it has lost its last {} writes (deleting {} accepts that, which is safe only without other members)",
                synced - last,
                path.display()
            );
            return Err(OpenError::Corrupt {
                file: dir.to_owned(),
                what,
            });
        }
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(path);
        Ok(Self {
            last: last.into(),
            file: file.ok(),
        })
    }

    pub(super) fn next(&self) -> u64 {
        self.last.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(super) fn record_synced(&self, number: u64) {
        if let Some(file) = &self.file {
            // After a failure, the file is behind.
            let _ = file.write_all_at([number, !number].map(u64::to_le_bytes).as_flattened(), 0);
        }
    }
}
