//! Finds and repairs damage in the background, before the other copies are damaged too.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, io};

use raft_store::internal::{CHUNK_BYTES, Files, verify_snapshot_and_log};
use raft_store::{FileId, Store};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::health::ScrubProgress;
use crate::log::{self, blocking};

/// The scrub reads this much and then pauses, which makes 4 MiB/s.
const BATCH_BYTES: u64 = 16 << 20;
const PAUSE_MIN: Duration = Duration::from_secs(4);
/// On a slow or busy machine, a pause is this many times as long as the work before it.
const PAUSE_FACTOR: u32 = 60;
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The least that a chunk counts for, which limits the seeks for small files.
const CHUNK_BYTES_MIN: u64 = 64 << 10;
/// The time between passes is this many times that of a pass, within the bounds below.
const REST_FACTOR: u32 = 10;
const REST_MIN: Duration = Duration::from_secs(5 * 60);
const REST_MAX: Duration = Duration::from_secs(6 * 60 * 60);
/// Between checks of a store's snapshot and log. A start reads them too.
const LOG_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// The scrub of one server, over all starts of its member.
#[derive(Default)]
pub(crate) struct Scrub {
    pub(crate) progress: watch::Sender<ScrubProgress>,
    pub(crate) scrubbed_bytes: AtomicU64,
}

#[derive(Clone, Copy)]
struct Chunk {
    file: FileId,
    number: u64,
    bytes: u64,
}

fn chunks(files: &Files) -> impl Iterator<Item = Chunk> + Send + use<> {
    const BYTES: u64 = CHUNK_BYTES as u64;
    files.sizes().flat_map(|(file, size)| {
        (0..size.div_ceil(BYTES)).map(move |number| Chunk {
            file,
            number,
            bytes: BYTES.min(size - number * BYTES),
        })
    })
}

fn next_batch(chunks: &mut impl Iterator<Item = Chunk>) -> Option<Vec<Chunk>> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while bytes < BATCH_BYTES
        && let Some(chunk) = chunks.next()
    {
        bytes += chunk.bytes.max(CHUNK_BYTES_MIN);
        batch.push(chunk);
    }
    (!batch.is_empty()).then_some(batch)
}

/// Checks all chunks, and returns the first error.
async fn check(files: &Arc<Files>, batch: Vec<Chunk>) -> io::Result<()> {
    let files = files.clone();
    blocking(move || {
        let mut result = Ok(());
        for chunk in batch {
            result = result.and(files.check(chunk.file, chunk.number).map(drop));
        }
        result
    })
    .await
}

fn pause_after(began: Instant) -> Duration {
    (began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// Where a pass continues after a restart. Stored as `FILE CHUNK COMPLETED`; without it, a new pass begins.
#[derive(Clone, Copy, Default)]
struct Cursor {
    next: (u128, u64),
    /// The end of the last pass in seconds since the Unix epoch; 0 if there was none.
    completed: u64,
}

impl Cursor {
    fn read(path: &Path) -> Option<Self> {
        let text = fs::read_to_string(path).ok()?;
        let mut words = text.split_whitespace();
        Some(Self {
            next: (
                u128::from_str_radix(words.next()?, 16).ok()?,
                words.next()?.parse().ok()?,
            ),
            completed: words.next()?.parse().ok()?,
        })
    }

    async fn write(self, path: PathBuf) {
        let text = format!(
            "{} {} {}\n",
            FileId(self.next.0),
            self.next.1,
            self.completed
        );
        if let Err(error) = blocking(move || fs::write(path, text)).await {
            tracing::debug!(%error, "cannot store the position of the scrub");
        }
    }

    fn completed_at(self) -> Option<SystemTime> {
        UNIX_EPOCH
            .checked_add(Duration::from_secs(self.completed))
            .filter(|_| self.completed > 0)
    }
}

impl Scrub {
    /// Checks the files of a member that has passed a read barrier. `path` is for the [`Cursor`].
    pub(crate) async fn run(&self, files: &Arc<Files>, path: PathBuf) -> Infallible {
        let stored = path.clone();
        let cursor = blocking(move || Ok(Cursor::read(&stored))).await;
        let mut cursor = cursor.ok().flatten().unwrap_or_default();
        self.progress
            .send_modify(|progress| progress.completed_at = cursor.completed_at());
        sleep(PAUSE_MIN).await;
        loop {
            let (began, start) = (Instant::now(), cursor.next);
            let is_done = move |chunk: &Chunk| (chunk.file.0, chunk.number) < start;
            self.progress.send_replace(ScrubProgress {
                checked_bytes: chunks(files)
                    .take_while(is_done)
                    .map(|chunk| chunk.bytes)
                    .sum(),
                total_bytes: files.sizes().map(|(_, size)| size).sum(),
                completed_at: cursor.completed_at(),
            });
            let (mut left, mut pause) = (chunks(files).skip_while(is_done), Duration::ZERO);
            while let Some(batch) = next_batch(&mut left) {
                sleep(pause).await;
                let (began, bytes) = (Instant::now(), batch.iter().map(|chunk| chunk.bytes).sum());
                cursor.next = batch
                    .last()
                    .map_or(start, |last| (last.file.0, last.number + 1));
                if let Err(error) = check(files, batch).await {
                    tracing::warn!(%error, "cannot scrub a file of the data log");
                }
                pause = pause_after(began);
                cursor.write(path.clone()).await;
                self.scrubbed_bytes.fetch_add(bytes, Ordering::Relaxed);
                self.progress
                    .send_modify(|progress| progress.checked_bytes += bytes);
            }
            drop(left);
            let completed = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
            cursor = Cursor {
                next: (0, 0),
                completed,
            };
            cursor.write(path.clone()).await;
            self.progress
                .send_modify(|progress| progress.completed_at = cursor.completed_at());
            sleep((began.elapsed() * REST_FACTOR).clamp(REST_MIN, REST_MAX)).await;
        }
    }
}

/// Checks and repairs all files without pauses.
pub(crate) async fn check_all(files: &Arc<Files>) -> io::Result<()> {
    let mut left = chunks(files);
    while let Some(batch) = next_batch(&mut left) {
        check(files, batch).await?;
    }
    Ok(())
}

/// Repairs the damage that writes, transfers and failed reads have found. Sleeps while there is none.
pub(crate) async fn repair(files: &Arc<Files>) -> Infallible {
    loop {
        let (began, own) = (Instant::now(), files.clone());
        let mut result = blocking(move || own.store_sizes()).await;
        for damaged in files.damaged() {
            let files = files.clone();
            result = result
                .and(blocking(move || files.check(damaged.file, damaged.chunk).map(drop)).await);
        }
        if let Err(error) = result {
            tracing::warn!(%error, "cannot repair the files of the data log");
        }
        let left = files.damaged();
        if left.is_empty() {
            files.needs_maintenance().await;
            continue;
        }
        let pause = match left.iter().all(|damaged| damaged.is_lost) {
            true => (began.elapsed() * PAUSE_FACTOR).max(PAUSE_MAX),
            // A server may return at any time.
            false => began.elapsed().max(PAUSE_MIN),
        };
        drop(timeout(pause, files.needs_maintenance()).await);
    }
}

/// Waits until a member's files are complete.
pub(crate) async fn caught_up(store: &Store) {
    while log::barrier(store).await.is_err() {
        sleep(PAUSE_MIN).await;
    }
}

/// Writes a store's snapshot and log again from its memory if they are damaged.
pub(crate) async fn check_log(store: &Store) -> io::Result<()> {
    let dir = store.config().data_dir.clone();
    let verify =
        move || Ok(verify_snapshot_and_log(&dir).or_else(|_| verify_snapshot_and_log(&dir)));
    let found = match blocking(verify).await? {
        Ok(()) => return Ok(()),
        Err(raft_store::OpenError::Corrupt { file, what }) => {
            format!("{} is damaged: {what}", file.display())
        }
        Err(error) => error.to_string(),
    };
    tracing::warn!("{found}; writing the snapshot and the log again");
    store.scrub().await.map_err(io::Error::other)
}

/// Repeats [`check_log`].
pub(crate) async fn check_log_periodically(store: &Store, mut is_due: bool) -> Infallible {
    loop {
        if is_due && let Err(error) = check_log(store).await {
            tracing::error!(%error, "cannot repair {}", store.config().data_dir.display());
        }
        sleep(LOG_INTERVAL).await;
        is_due = true;
    }
}
