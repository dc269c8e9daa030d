//! The paths of pods' files and database copies in the data directory.

use std::path::{Path, PathBuf};

/// The subdirectory for a pod's volumes. No container can have this name.
pub(crate) const VOLUMES: &str = "volumes~";
/// Beside [`database_cache`]: the copies that a process leaves to the next.
pub(crate) const CLOSED_COPIES: &str = "closed";

/// The directory for copies of the replicated databases that the node owns. During a handover, two processes have some.
pub(crate) fn database_cache(data_dir: &Path) -> PathBuf {
    let process = std::process::id().to_string();
    data_dir.join("database-cache").join(process)
}

/// The directory of a pod's files.
pub(crate) fn pod_dir(data_dir: &Path, namespace: &str, name: &str, uid: &str) -> PathBuf {
    data_dir
        .join("pods")
        .join(format!("{namespace}_{name}_{uid}"))
}

/// The directory of a volume, or the link to it.
pub(crate) fn volume_dir(pod_dir: &Path, volume: &str) -> PathBuf {
    pod_dir.join(VOLUMES).join(volume)
}
