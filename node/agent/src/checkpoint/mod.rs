//! The node's pods and routes on disk, for a start while the control plane is unavailable.
//!
//! - [`file`] is the format: a log of records, so that a change costs what the changed object costs.
//! - [`records`] makes the records from the agent's state, and [`restore`] reads them back.
//!
//! Pods and routes are restored only if the node goes offline before a server has listed its objects. Otherwise a pod that was
//! deleted in the meantime would run for a moment after every restart.

mod file;
mod records;
mod restore;

use crate::checkpoint_queue::{CheckpointQueue, Pending};
use crate::config::AgentConfig;
use crate::configs::Configs;
use crate::heartbeat::Offline;
use crate::informers::Informers;
use crate::launch::Launcher;
use crate::manager::Manager;
use euston_network::ServiceTable;
use file::Log;
use records::Sources;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// In the node's data directory.
const FILE: &str = "checkpoint";
/// Changes within this time share a write.
const GATHER: Duration = Duration::from_millis(100);
/// The pause after a write is ten times its duration, within these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(300);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How often ConfigMaps and Secrets that are no longer used are dropped.
const PRUNE_EVERY: Duration = Duration::from_secs(10);

/// What the checkpoint is written from and restored into.
pub(crate) struct Checkpointer {
    pub(crate) config: Arc<AgentConfig>,
    pub(crate) queue: Arc<CheckpointQueue>,
    pub(crate) informers: Informers,
    pub(crate) configs: Arc<Configs>,
    pub(crate) table: Arc<ServiceTable>,
    pub(crate) manager: Manager,
    /// Starts the restored warm standbys.
    pub(crate) launcher: Arc<Launcher>,
    pub(crate) offline: Offline,
    pub(crate) shutdown: CancellationToken,
}

/// Restores the checkpoint if the node starts offline, then keeps it current until it is closed.
pub(crate) async fn run(task: Arc<Checkpointer>) {
    let (checkpoint, informers) = (&task.queue, &task.informers);
    let _closed = checkpoint.closed.clone().drop_guard();
    if !task.config.checkpoint {
        return;
    }
    let path = task.config.data_dir.join(FILE);
    let start = async {
        let body = read(&path).await;
        if let Some(body) = body
            && let Err(error) = restore::restore(&task, body).await
        {
            report_unusable(&path, &error);
        }
        // Before that, a write would replace the checkpoint with an incomplete one.
        informers.populated().await
    };
    if checkpoint
        .closing
        .run_until_cancelled(Box::pin(start))
        .await
        == Some(true)
    {
        let sources = Sources::follow(&task);
        keep_current(checkpoint, Arc::new(sources), path).await;
    }
}

/// The images of the containers that run, by the checkpoint in `data_dir`.
pub(crate) async fn running_images(data_dir: &Path) -> BTreeSet<String> {
    let body = read(&data_dir.join(FILE)).await.unwrap_or_default();
    let decoded = spawn_blocking(move || restore::running_images(&body)).await;
    // The start reports a checkpoint that cannot be decoded.
    decoded.ok().and_then(Result::ok).unwrap_or_default()
}

async fn read(path: &Path) -> Option<Vec<u8>> {
    let owned = path.to_owned();
    let read = spawn_blocking(move || file::read(&owned)).await;
    read.map_err(io::Error::other)
        .flatten()
        .inspect_err(|error| report_unusable(path, error))
        .ok()?
}

fn report_unusable(path: &Path, error: &io::Error) {
    tracing::error!(
        path = %path.display(), %error,
        "the checkpoint is unusable and is ignored; pods start when a server responds"
    );
}

async fn keep_current(checkpoint: &CheckpointQueue, sources: Arc<Sources>, path: PathBuf) {
    let (mut log, mut failing, mut pruned) = (None, false, Instant::now());
    loop {
        let is_last = checkpoint.closing.is_cancelled();
        let began = Instant::now();
        if pruned.elapsed() >= PRUNE_EVERY {
            sources.prune_configs();
            pruned = began;
        }
        let pending = std::mem::take(&mut *checkpoint.pending.lock());
        let (sources, to, open) = (sources.clone(), path.clone(), log.take());
        let written = spawn_blocking(move || write(&to, open, &sources, pending)).await;
        match written.map_err(io::Error::other).flatten() {
            Ok(open) => (log, failing) = (Some(open), false),
            // Without a log, the next attempt rewrites everything.
            Err(error) if !std::mem::replace(&mut failing, true) => {
                tracing::warn!(path = %path.display(), %error, "cannot write the checkpoint; retrying");
            }
            Err(_) => {}
        }
        if is_last {
            return;
        }
        let pause = (10 * began.elapsed()).clamp(PAUSE_MIN, PAUSE_MAX);
        let next = async {
            sleep(if failing { PAUSE_MAX } else { pause }).await;
            if timeout(PRUNE_EVERY, checkpoint.wake.notified())
                .await
                .is_ok()
            {
                sleep(GATHER).await;
            }
        };
        checkpoint.closing.run_until_cancelled(next).await;
    }
}

fn write(path: &Path, log: Option<Log>, sources: &Sources, pending: Pending) -> io::Result<Log> {
    match log.filter(|log| !pending.overflowed && !log.needs_rewrite()) {
        Some(log) if pending.keys.is_empty() => Ok(log),
        Some(log) => log.append(pending.keys.into_iter().map(|key| sources.record(key))),
        None => {
            let records = sources.keys().into_iter().map(|key| sources.record(key));
            Log::create(path, records.filter(|record| record.value.is_some()))
        }
    }
}
