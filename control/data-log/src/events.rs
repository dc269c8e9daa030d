//! The part of the data log that the event dispatcher uses: records and files with one writer at a time.
//!
//! Every change compares and replaces the [`Writer`] record. That fences a former writer, and lets a change whose outcome is
//! unknown be repeated without being applied twice.

use std::collections::BTreeMap;
use std::io::{Read, Seek, SeekFrom};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use euston_data::Error;
use futures::FutureExt;
use prost::Message;
use raft_store::{
    Compare, CompareOp, EventKind, FileOp, KeyRange, KeyValue, Op, RangeRequest, Revision, Store,
    Txn, Watcher,
};
use tokio::time::{Instant, sleep, timeout};

use crate::damage::read_error;
use crate::decide::Transaction;
use crate::health::Subject;
use crate::log::{self, blocking, store_error};
use crate::records::{self, EVENT_KEYS, EVENT_RECORDS, EVENT_WRITER, OUTBOX, Writer};
use crate::space;

/// How long a former writer on a running server may take to store the results of its deliveries.
const RELEASE_WAIT: Duration = Duration::from_secs(3);
const RELEASE_POLL: Duration = Duration::from_millis(10);
/// The timeout of the first attempt at a change. It doubles up to [`ATTEMPT_TIMEOUT_MAX`].
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
const ATTEMPT_TIMEOUT_MAX: Duration = Duration::from_secs(16);
const ATTEMPT_PAUSE: Duration = Duration::from_millis(50);

/// Changes that are applied together. They must fit into 2 MiB and 1,000 records.
#[derive(Clone, Debug, Default)]
pub struct EventChanges {
    /// Records by name; `None` deletes one.
    pub records: Vec<(String, Option<Bytes>)>,
    /// Changes of files.
    pub files: Vec<FileOp>,
}

/// A record beside those of [`EventChanges`], which an earlier dispatcher reads. Names begin with `NAMESPACE/`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SideRecord {
    /// The events of a database's commit.
    Outbox(String),
    /// Idempotency keys.
    Keys(String),
}

/// `None` deletes a record.
pub type SideWrites = BTreeMap<SideRecord, Option<Bytes>>;

/// Returns each record of the outbox once.
pub struct OutboxReader {
    store: Store,
    watcher: Option<Watcher>,
    /// The records that were created up to this revision have been returned.
    seen: Revision,
}

/// The right to write, and the means to read what was written.
pub struct EventLog {
    files: EventFiles,
    free_bytes: Arc<AtomicU64>,
    writer: Writer,
}

/// Reads files, with every change that [`EventLog::commit`] has returned for.
#[derive(Clone)]
pub struct EventFiles(Store);

impl EventLog {
    /// Whether any record exists.
    pub(crate) async fn is_used(store: &Store) -> Result<bool, Error> {
        log::barrier(store).await?;
        let has_any = |prefix| {
            let first = RangeRequest {
                limit: 1,
                ..RangeRequest::new(KeyRange::prefix(prefix))
            };
            store
                .read_local(&first)
                .map(|found| found.count > 0)
                .map_err(store_error)
        };
        Ok(has_any(EVENT_RECORDS)? || has_any(OUTBOX)? || has_any(EVENT_KEYS)?)
    }

    /// Becomes the writer, and if possible the leader of the log.
    pub(crate) async fn open(
        store: Store,
        control: Option<&Store>,
        free_bytes: Arc<AtomicU64>,
    ) -> Result<Self, Error> {
        let writer = Writer {
            token: rand::random(),
            sequence: 0,
            server: control.map_or(0, |control| control.status().member_id),
        };
        let is_running = |server: u64| {
            let mut members = control.into_iter().flat_map(Store::member_statuses);
            server != writer.server && members.any(|one| one.id == server && one.reachable)
        };
        let current = |tx: &mut Transaction| tx.get::<Writer>(EVENT_WRITER.into());
        let deadline = Instant::now() + RELEASE_WAIT;
        while Instant::now() < deadline
            && (log::read(&store, current).await?).is_some_and(|former| is_running(former.server))
        {
            sleep(RELEASE_POLL).await;
        }
        log::update(&store, |tx| {
            current(tx)?;
            tx.put(EVENT_WRITER.into(), &writer);
            Ok(())
        })
        .await?;
        // On a follower, each commit would take two more messages, one of them with all its events.
        drop(timeout(ATTEMPT_TIMEOUT, store.move_leader(store.status().member_id)).await);
        Ok(Self {
            files: EventFiles(store),
            free_bytes,
            writer,
        })
    }

    /// All records, by name.
    ///
    /// # Errors
    /// If this server's member has stopped.
    pub fn records(&self) -> Result<Vec<(String, Bytes)>, Error> {
        self.list(EVENT_RECORDS)
    }

    /// All records of [`SideRecord::Keys`], by name.
    #[doc(hidden)]
    pub fn keys(&self) -> Result<Vec<(String, Bytes)>, Error> {
        self.list(EVENT_KEYS)
    }

    fn list(&self, prefix: &'static str) -> Result<Vec<(String, Bytes)>, Error> {
        let all = RangeRequest::new(KeyRange::prefix(prefix));
        let found = self.files.0.read_local(&all).map_err(store_error)?;
        Ok(named(prefix, found.kvs))
    }

    /// Reads the records of [`SideRecord::Outbox`].
    #[doc(hidden)]
    pub fn outbox(&self) -> OutboxReader {
        OutboxReader {
            store: self.files.0.clone(),
            watcher: None,
            seen: 0,
        }
    }

    /// A handle for reading.
    pub fn files(&self) -> EventFiles {
        self.files.clone()
    }

    /// Whether the servers' disks allow growth.
    pub fn has_space(&self) -> bool {
        self.free_bytes() > 0
    }

    /// The bytes that the fullest server's disk can still take.
    pub fn free_bytes(&self) -> u64 {
        space::usable(&self.files.0, self.free_bytes.load(Ordering::Relaxed)).bytes
    }

    /// Returns when a majority of the servers has the changes on disk.
    ///
    /// # Errors
    /// [`Error::Fenced`] if there is another writer, and others after half a minute without success. The changes may have been
    /// applied, and the log must be opened again.
    pub async fn commit(&mut self, changes: EventChanges) -> Result<(), Error> {
        self.commit_with(changes, SideWrites::new()).await
    }

    /// As [`Self::commit`]. `writes` count towards the same limits.
    #[doc(hidden)]
    pub async fn commit_with(
        &mut self,
        changes: EventChanges,
        writes: SideWrites,
    ) -> Result<(), Error> {
        let next = Writer {
            sequence: self.writer.sequence + 1,
            ..self.writer
        };
        let (key, value) = (Bytes::from(EVENT_WRITER), next.encode_to_vec());
        let mut txn = self.if_writer();
        txn.success.push(Op::put(key.clone(), value.clone()));
        let records = changes
            .records
            .into_iter()
            .map(|(name, record)| (EVENT_RECORDS, name, record));
        let writes = writes.into_iter().map(|(name, record)| match name {
            SideRecord::Outbox(name) => (OUTBOX, name, record),
            SideRecord::Keys(name) => (EVENT_KEYS, name, record),
        });
        for (prefix, name, record) in records.chain(writes) {
            let key = Bytes::from(format!("{prefix}{name}"));
            txn.success.push(match record {
                Some(record) => Op::put(key, record),
                None => delete(key),
            });
        }
        let store = &self.files.0;
        let (mut limit, deadline) = (ATTEMPT_TIMEOUT, Instant::now() + 2 * ATTEMPT_TIMEOUT_MAX);
        loop {
            let attempt = store.txn_with_files(txn.clone(), changes.files.clone());
            let error = match timeout(limit, attempt).await {
                Ok(Ok(response)) if response.succeeded => break,
                Ok(Ok(_)) => {
                    let found = RangeRequest::new(KeyRange::Key(key));
                    let found = store.read_local(&found).map_err(store_error)?.kvs.pop();
                    let found = found.map(|record| records::decode::<Writer>(record.value));
                    if found.transpose()? == Some(next) {
                        break;
                    }
                    return Err(Error::Fenced);
                }
                Ok(Err(error @ raft_store::Error::Stopped { .. })) => {
                    return Err(store_error(error));
                }
                Ok(Err(error)) => store_error(error),
                Err(_) => {
                    limit = euston_retry::exponential(limit, ATTEMPT_TIMEOUT_MAX, 1);
                    Error::Unknown(log::NO_QUORUM.into())
                }
            };
            if !error.is_transient() || Instant::now() >= deadline {
                return Err(error);
            }
            sleep(ATTEMPT_PAUSE).await;
        }
        self.writer = next;
        Ok(())
    }

    /// Spares the next writer its wait for this one.
    pub async fn release(self) {
        let mut txn = self.if_writer();
        txn.success.push(delete(EVENT_WRITER.into()));
        drop(timeout(ATTEMPT_TIMEOUT, self.files.0.txn(txn)).await);
    }

    fn if_writer(&self) -> Txn {
        let unchanged = Compare::value(EVENT_WRITER, CompareOp::Equal, self.writer.encode_to_vec());
        Txn {
            compare: vec![unchanged],
            ..Txn::default()
        }
    }
}

impl OutboxReader {
    /// Waits for a change, and returns the new records by name, the oldest first. The first call returns the present ones.
    ///
    /// # Errors
    /// If this server's member has stopped.
    pub async fn read(&mut self) -> Result<Vec<(String, Bytes)>, Error> {
        let mut found = match self.follow().await {
            Some(found) => found,
            None => self.list()?,
        };
        found.retain(|record| record.create_revision > self.seen);
        found.sort_by_key(|record| record.create_revision);
        self.seen = found.last().map_or(self.seen, |last| last.create_revision);
        Ok(named(OUTBOX, found))
    }

    /// `None` without a watch, or if that has fallen behind the history.
    async fn follow(&mut self) -> Option<Vec<KeyValue>> {
        let (watcher, mut found) = (self.watcher.as_mut()?, Vec::new());
        let mut next = Some(watcher.next().await);
        while let Some(batch) = next {
            let batch = batch.ok()?;
            let puts = batch
                .events
                .iter()
                .filter(|event| event.kind == EventKind::Put);
            found.extend(puts.map(|event| event.kv.clone()));
            next = watcher.next().now_or_never();
        }
        Some(found)
    }

    fn list(&mut self) -> Result<Vec<KeyValue>, Error> {
        let (range, next) = (KeyRange::prefix(OUTBOX), self.store.revision() + 1);
        self.watcher = Some(self.store.watch(range.clone(), next).map_err(store_error)?);
        let found = self.store.read_local(&RangeRequest::new(range));
        Ok(found.map_err(store_error)?.kvs)
    }
}

fn named(prefix: &str, records: Vec<KeyValue>) -> Vec<(String, Bytes)> {
    let named = records.into_iter().map(|record| {
        let name = String::from_utf8_lossy(&record.key[prefix.len()..]);
        (name.into_owned(), record.value)
    });
    named.collect()
}

fn delete(key: Bytes) -> Op {
    Op::Delete {
        range: KeyRange::Key(key),
        prev_kv: false,
    }
}

impl EventFiles {
    /// The concatenation of these parts: a file, an offset and a length each.
    ///
    /// # Errors
    /// If a part does not exist or is damaged.
    pub async fn read(&self, parts: Vec<(raft_store::FileId, u64, usize)>) -> Result<Bytes, Error> {
        let store = self.0.clone();
        let read = move || {
            let mut bytes = vec![0; parts.iter().map(|part| part.2).sum()];
            let mut filled = 0;
            for (id, offset, length) in parts {
                let mut file = store.open_file(id)?;
                file.seek(SeekFrom::Start(offset))?;
                file.read_exact(&mut bytes[filled..][..length])?;
                filled += length;
            }
            Ok(bytes.into())
        };
        blocking(read)
            .await
            .map_err(|error| read_error(Subject::Events, error))
    }
}
