//! Sends a replica's commits to the servers. All that have accumulated during one call share the next.

use super::{disk_failure, on_disk};
use crate::events;
use crate::retry::Servers;
use bytes::Bytes;
use euston_data::journal;
use euston_data::log::{Append, BeginUpload, CHUNK_BYTES, Call, Commit, EXTENTS_MAX, Extent};
use euston_databases::sqlite::replica::{Batch, Cause, Changes, Page, Replica, Wal};
use euston_events::outbox::EXTENT_OFFSET;
use euston_platform::clock;
use prometheus::Histogram;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Up to this much of the WAL is read on the task itself. It was just written, so it is in the page cache.
const INLINE_BYTES_MAX: usize = 512 << 10;
/// Applying an upload may take this many times as long as sending it.
const APPLY_FACTOR: u32 = 5;

pub(super) struct Shipper {
    pub(super) servers: Servers,
    pub(super) replica: Arc<Replica>,
    pub(super) token: Bytes,
    pub(super) version: u64,
}

/// Why a commit failed.
pub(super) struct Stopped {
    pub(super) cause: Cause,
    /// Whether the servers may have it.
    is_uncertain: bool,
}

impl From<Cause> for Stopped {
    fn from(cause: Cause) -> Self {
        Self {
            cause,
            is_uncertain: false,
        }
    }
}

impl Shipper {
    /// Runs until the replica is closed. Keeps `size` and `version` current.
    ///
    /// Closes the replica if a commit fails, or once `lease_lost` has a cause. A commit in progress ends first, so that its
    /// outcome is known if possible.
    pub(super) async fn run(
        mut self,
        mut lease_lost: oneshot::Receiver<Cause>,
        [size, version]: [&AtomicU64; 2],
        durations: &Histogram,
    ) {
        loop {
            let batch = tokio::select! {
                biased;
                cause = &mut lease_lost => return self.replica.close(cause.unwrap_or(Cause::Moved)),
                batch = self.replica.next_batch() => batch,
            };
            let Some(batch) = batch else { return };
            let events = self.replica.batch_events();
            if batch.frames() > 0 || !events.is_empty() {
                let began = Instant::now();
                match self.ship(batch, events, size.load(Ordering::Relaxed)).await {
                    Ok(bytes) => size.store(bytes, Ordering::Relaxed),
                    Err(stopped) => return self.stop(stopped),
                }
                version.store(self.version, Ordering::Relaxed);
                durations.observe(began.elapsed().as_secs_f64());
            }
            self.replica.make_durable(batch);
        }
    }

    fn stop(&self, stopped: Stopped) {
        let (database, cause) = (&self.servers.name, stopped.cause);
        tracing::warn!(%database, ?cause, "a commit failed; discarding the node's copy of the database");
        match stopped.is_uncertain {
            true => self.replica.close(cause),
            false => self.replica.reject_batch(cause),
        }
    }

    /// Returns the size of the database, which has `size` before.
    async fn ship(&mut self, batch: Batch, events: Vec<u8>, size: u64) -> Result<u64, Stopped> {
        let page_bytes = self.replica.wal().page_bytes();
        let is_small = batch.frames() as usize * page_bytes <= INLINE_BYTES_MAX;
        let Changes { size, pages } = match batch.frames() {
            0 => Changes {
                size,
                pages: Vec::new(),
            },
            _ => self.read(is_small, move |wal| wal.scan(&batch)).await?,
        };
        let mut commit = Commit {
            size,
            ..Commit::default()
        };
        let mut extra_time = Duration::ZERO;
        if pages.len() <= EXTENTS_MAX && pages.len() * page_bytes + events.len() <= CHUNK_BYTES {
            commit.extents = self.read(is_small, move |wal| extents(wal, &pages)).await?;
        } else {
            let began = Instant::now();
            commit.upload = self.upload(&pages).await?;
            extra_time = began.elapsed() * APPLY_FACTOR;
        }
        if !events.is_empty() {
            commit.extents.push(Extent {
                offset: EXTENT_OFFSET,
                data: events.into(),
            });
        }
        self.commit(commit, extra_time).await?;
        Ok(size)
    }

    /// Sends a commit that lacks only its token and version.
    pub(super) async fn commit(
        &mut self,
        commit: Commit,
        extra_time: Duration,
    ) -> Result<(), Stopped> {
        let call = Call::Commit(Commit {
            token: self.token.clone(),
            base_version: self.version,
            ..commit
        });
        let (sent_at, limit) = (clock::since_boot(), self.servers.timeout + extra_time);
        let reply = self.servers.call_within(limit, call).await;
        let reply = reply.map_err(|failed| Stopped {
            cause: failed.cause(),
            is_uncertain: failed.is_uncertain,
        })?;
        self.version += 1;
        self.replica.set_event_room(events::room(&reply));
        self.replica.confirm(sent_at, reply.bytes_max);
        Ok(())
    }

    /// Sends pages as a journal, and returns the upload's ID.
    async fn upload(&self, pages: &[Page]) -> Result<Bytes, Cause> {
        let token = self.token.clone();
        let begin = Call::BeginUpload(BeginUpload { token });
        let upload = self.servers.call(begin).await?.upload;
        let record_bytes = journal::HEADER_BYTES + self.replica.wal().page_bytes();
        let mut offset = 0;
        for pages in pages.chunks(CHUNK_BYTES / record_bytes) {
            let pages = pages.to_vec();
            let data = self.read(false, move |wal| records(wal, &pages)).await?;
            let length = data.len() as u64;
            let append = Append {
                upload: upload.clone(),
                offset,
                data,
            };
            self.servers.call(Call::Append(append)).await?;
            offset += length;
        }
        Ok(upload)
    }

    async fn read<T: Send + 'static>(
        &self,
        is_small: bool,
        read: impl FnOnce(&Wal) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Cause> {
        let result = if is_small {
            read(self.replica.wal())
        } else {
            let replica = self.replica.clone();
            on_disk(move || read(replica.wal())).await
        };
        result.map_err(disk_failure)
    }
}

fn extents(wal: &Wal, pages: &[Page]) -> io::Result<Vec<Extent>> {
    let extent = |page: &Page| {
        let mut data = Vec::new();
        wal.read(*page, &mut data)?;
        Ok(Extent {
            offset: page.offset,
            data: data.into(),
        })
    };
    pages.iter().map(extent).collect()
}

fn records(wal: &Wal, pages: &[Page]) -> io::Result<Bytes> {
    let mut data = Vec::with_capacity(CHUNK_BYTES);
    for page in pages {
        data.extend(journal::header(page.offset, wal.page_bytes() as u32));
        wal.read(*page, &mut data)?;
    }
    Ok(data.into())
}
