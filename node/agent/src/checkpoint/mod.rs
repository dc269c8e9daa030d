//! The node's pods and routes on disk, for a start while the control plane is unavailable.
//!
//! - [`file`] is the format: a log of records, so that a change costs what the changed object costs.
//! - [`records`] makes the records from the agent's state, and [`restore`] reads them back.
//!
//! The checkpoint is used only if the node goes offline before a server has listed its objects. Otherwise a pod that was
//! deleted in the meantime would run for a moment after every restart.

mod file;
mod records;
mod restore;

pub(crate) use records::Kind;

use crate::informers::Informers;
use crate::manager::Manager;
use crate::node::Node;
use ahash::{AHashMap, AHashSet};
use euston_client::ObjectKey;
use euston_network::SetKey;
use file::Log;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use parking_lot::Mutex;
use records::Sources;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// In the node's data directory.
const FILE: &str = "checkpoint";
/// Changed objects that wait for the next write, a few MB. With more, the whole checkpoint is rewritten.
const PENDING_MAX: usize = 65_536;
/// Changes within this time share a write.
const GATHER: Duration = Duration::from_millis(100);
/// The pause after a write is ten times its duration, within these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(300);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How often ConfigMaps and Secrets that are no longer used are dropped.
const PRUNE_EVERY: Duration = Duration::from_secs(10);
/// How long a stop waits for the last write.
const CLOSE_MAX: Duration = Duration::from_secs(3);

/// What has changed since the last write.
#[derive(Default)]
struct Pending {
    keys: AHashSet<(Kind, ObjectKey)>,
    overflowed: bool,
}

/// The handle through which the agent's parts report changes.
#[derive(Default)]
pub(crate) struct Checkpoint {
    pending: Mutex<Pending>,
    wake: Notify,
    /// The pod of each warm standby, in JSON, by ReplicaSet. The standby owns it.
    standbys: Mutex<AHashMap<ObjectKey, Weak<[u8]>>>,
    closing: CancellationToken,
    closed: CancellationToken,
}

impl Checkpoint {
    /// An object was created, changed or deleted.
    pub(crate) fn changed(&self, kind: Kind, key: ObjectKey) {
        let mut pending = self.pending.lock();
        if pending.keys.len() < PENDING_MAX {
            pending.keys.insert((kind, key));
        } else {
            pending.overflowed = true;
        }
        self.wake.notify_one();
    }

    /// Saves the pod of a warm standby for as long as the result is held.
    pub(crate) fn save_standby(&self, set: &SetKey, mut pod: Pod, ip: IpAddr) -> Arc<[u8]> {
        pod.status = Some(PodStatus {
            pod_ip: Some(ip.to_string()),
            ..PodStatus::default()
        });
        // A type of the API is always JSON.
        let saved: Arc<[u8]> = euston_json::to_vec(&pod).unwrap_or_default().into();
        let key = ObjectKey::new(&set.0, &set.1);
        let mut standbys = self.standbys.lock();
        if standbys.len() == standbys.capacity() {
            standbys.retain(|_, pod| pod.strong_count() > 0);
        }
        standbys.insert(key.clone(), Arc::downgrade(&saved));
        drop(standbys);
        self.changed(Kind::Standby, key);
        saved
    }

    /// Writes what is pending, and nothing after that.
    pub(crate) async fn close(&self) {
        self.closing.cancel();
        if timeout(CLOSE_MAX, self.closed.cancelled()).await.is_err() {
            tracing::warn!("the last changes were not written to the checkpoint in time");
        }
    }
}

/// Restores the checkpoint if the node starts offline, then keeps it current until it is closed.
pub(crate) async fn run(node: Arc<Node>, informers: Informers, manager: Manager) {
    let checkpoint = node.checkpoint.clone();
    let _closed = checkpoint.closed.clone().drop_guard();
    if !node.config.checkpoint {
        return;
    }
    let path = node.config.data_dir.join(FILE);
    let start = async {
        let body = read(&path).await;
        let offline = node.heartbeat.offline();
        if let Some(body) = body
            && offline.unless(informers.populated()).await.is_none()
            && let Err(error) = restore::restore(&node, &informers, body).await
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
        let sources = Sources::follow(node, informers, manager);
        keep_current(&checkpoint, Arc::new(sources), path).await;
    }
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

async fn keep_current(checkpoint: &Checkpoint, sources: Arc<Sources>, path: PathBuf) {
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
