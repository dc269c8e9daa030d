//! Removes the directories of pods that were deleted while the agent was not running, and the volumes of those that have ended.

use crate::pod::bound::BoundPod;
use crate::volumes;
use ahash::AHashSet;
use euston_client::Informer;
use std::io;
use std::path::{Path, PathBuf};
use tokio_util::sync::CancellationToken;

/// The directories that an earlier agent has left.
pub(crate) async fn list(data_dir: &Path) -> Vec<PathBuf> {
    let dir = data_dir.join("pods");
    let listed = in_thread(move || {
        volumes::sweep_memory(&dir)?;
        let entries = std::fs::read_dir(&dir)?;
        entries.map(|entry| Ok(entry?.path())).collect()
    });
    listed.await
}

/// Removes those of `dirs` whose pods are not bound to this node. Waits for a server's list of pods: the checkpoint may
/// lack the latest ones.
pub(crate) async fn remove(
    shutdown: CancellationToken,
    pods: Informer<BoundPod>,
    dirs: Vec<PathBuf>,
) {
    if shutdown.run_until_cancelled(pods.synced()).await != Some(true) {
        return;
    }
    let pods = pods.list();
    let known: AHashSet<String> = pods
        .iter()
        .filter_map(|pod| pod.metadata.uid.clone())
        .collect();
    let ended = pods.iter().filter(|pod| pod.has_ended());
    let ended: AHashSet<String> = ended.filter_map(|pod| pod.metadata.uid.clone()).collect();
    in_thread(move || {
        for dir in dirs {
            let name = dir.file_name().and_then(|name| name.to_str());
            let uid = name.and_then(|name| name.rsplit('_').next());
            if uid.is_some_and(|uid| !known.contains(uid)) && dir.exists() {
                volumes::remove_pod(&dir)?;
            } else if uid.is_some_and(|uid| ended.contains(uid)) && dir.exists() {
                volumes::release_pod(&dir, u64::MAX)?;
            }
        }
        Ok(())
    })
    .await;
}

/// A failure costs only disk space, and is logged.
async fn in_thread<T: Default + Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(Ok(done)) => done,
        Ok(Err(error)) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(%error, "cannot remove the files of deleted pods");
            T::default()
        }
        _ => T::default(),
    }
}
