//! Refuses a snapshot that would fill the disk. It is a second copy of all files until it is installed.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use raft_store::{Delivery, Inbox, InboxError, InboxSink, SnapshotIn, SnapshotSink};

use crate::space;

/// Wraps the inbox of the member in `dir`.
pub(crate) fn within_free_space(inbox: Inbox, dir: PathBuf) -> Inbox {
    Inbox::new(Arc::new(Limited { inner: inbox, dir }))
}

struct Limited<T> {
    inner: T,
    dir: PathBuf,
}

impl InboxSink for Limited<Inbox> {
    fn cluster_id(&self) -> u64 {
        self.inner.cluster_id()
    }

    fn member_id(&self) -> u64 {
        self.inner.member_id()
    }

    fn is_removed(&self, member: u64) -> bool {
        self.inner.is_removed(member)
    }

    fn deliver(&self, from: u64, frames: Vec<Bytes>) -> Delivery<'_> {
        Box::pin(self.inner.deliver(from, frames))
    }

    fn unreachable(&self, member: u64) {
        self.inner.unreachable(member);
    }

    fn told_removed(&self, by: u64) {
        self.inner.told_removed(by);
    }

    fn snapshot(&self, from: u64, header: Bytes) -> Result<Box<dyn SnapshotSink>, InboxError> {
        Ok(Box::new(Limited {
            inner: self.inner.snapshot(from, header)?,
            dir: self.dir.clone(),
        }))
    }
}

impl SnapshotSink for Limited<SnapshotIn> {
    fn write(&mut self, chunk: &[u8]) -> Result<(), InboxError> {
        if space::free_bytes(&self.dir).is_ok_and(|free| free == 0) {
            let what = "this server has no disk space for a copy of the data log".to_owned();
            return Err(InboxError::Failed { what });
        }
        self.inner.write(chunk)
    }

    fn finish(self: Box<Self>) -> Result<(), InboxError> {
        self.inner.finish()
    }
}
