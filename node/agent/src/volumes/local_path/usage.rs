//! The sizes and the usage of the node's volumes: their metrics, and the condition of a full claim.

use super::Directories;
use super::reconcile::BY_CLAIM;
use crate::config::AgentConfig;
use crate::metrics::volumes::{ClaimStats, VolumeStats};
use crate::pod::bound::BoundPod;
use crate::volumes::space::{Disks, Full};
use ahash::{AHashMap, AHashSet};
use euston_api::local_path::{Directory, is_size_enforced};
use euston_client::{Api, Informer};
use euston_runtime::disk::on_disk;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The condition of a claim while writes to it fail.
const CONDITION: &str = "VolumeFull";
/// The pause between reports, and the time for the API calls of one.
const INTERVAL: Duration = Duration::from_secs(5);

fn directory(data_dir: &Path, volume: &PersistentVolume) -> Option<PathBuf> {
    Directories::new(data_dir)
        .path(&Directory::of(volume)?.handle)
        .ok()
}

fn capacity(volume: &PersistentVolume) -> Option<u64> {
    let size = volume.spec.as_ref()?.capacity.as_ref()?.get("storage")?;
    euston_api::quantity::parse_value(size)?.try_into().ok()
}

/// The namespace and the name of the volume's claim.
fn claim(volume: &PersistentVolume) -> Option<(&str, &str)> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    claim.namespace.as_deref().zip(claim.name.as_deref())
}

/// Tells `disks` the namespace and the size of a volume.
pub(crate) fn apply_size(disks: &Disks, data_dir: &Path, volume: &PersistentVolume) {
    if let Some((dir, (namespace, _))) = directory(data_dir, volume).zip(claim(volume)) {
        disks.set_claim(
            &dir,
            namespace,
            capacity(volume).filter(|_| is_size_enforced(volume)),
        );
    }
}

/// The usage of the bound volumes, each with its directory. Blocks.
fn read(
    disks: &Arc<Disks>,
    data_dir: &Path,
    volumes: &[Arc<PersistentVolume>],
) -> Vec<(PathBuf, ClaimStats, Option<Full>)> {
    let listed: AHashSet<_> = volumes
        .iter()
        .filter_map(|volume| directory(data_dir, volume))
        .collect();
    disks.prune(|dir| listed.contains(dir));
    let one = |volume: &Arc<PersistentVolume>| {
        let is_bound = volume.status.as_ref()?.phase.as_deref() == Some("Bound");
        let (dir, (namespace, name)) = (
            directory(data_dir, volume)?,
            claim(volume).filter(|_| is_bound)?,
        );
        let (usage, capacity_bytes) = (disks.usage(&dir)?, capacity(volume)?);
        let stats = ClaimStats {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            capacity_bytes,
            used_bytes: usage.used.bytes,
            available_bytes: usage
                .available
                .bytes
                .min(capacity_bytes.saturating_sub(usage.used.bytes)),
            inodes_used: usage.used.files,
            inodes_free: usage.available.files,
        };
        Some((dir, stats, usage.full))
    };
    volumes.iter().filter_map(one).collect()
}

fn condition(full: Option<Full>, node: &str) -> Value {
    let (reason, message) = match full {
        None => return json!({"type": CONDITION, "$patch": "delete"}),
        Some(Full::Size) => (
            "SizeReached",
            format!(
                "the volume on the node {node} has reached the claim's size; delete files or expand the claim"
            ),
        ),
        Some(Full::Disk) => (
            "NoDiskSpace",
            format!(
                "the node {node} has no more disk space for this namespace; delete files or move the claim"
            ),
        ),
    };
    let now = euston_api::time::whole_seconds(jiff::Timestamp::now());
    json!({"type": CONDITION, "status": "True", "reason": reason, "message": message, "lastTransitionTime": now})
}

/// Runs until it is dropped.
pub(super) async fn report(
    config: Arc<AgentConfig>,
    disks: Arc<Disks>,
    stats: Arc<VolumeStats>,
    volumes: Informer<PersistentVolume>,
    pods: Informer<BoundPod>,
) {
    let mut reported: AHashMap<PathBuf, Option<Full>> = AHashMap::new();
    loop {
        let (disks, data_dir, listed) = (disks.clone(), config.data_dir.clone(), volumes.list());
        let all = match listed.is_empty() {
            true => read(&disks, &data_dir, &[]),
            false => on_disk(move || read(&disks, &data_dir, &listed))
                .await
                .unwrap_or_default(),
        };
        stats.set(all.iter().map(|(_, stats, _)| stats.clone()).collect());
        let (before, deadline) = (std::mem::take(&mut reported), Instant::now() + INTERVAL);
        for (
            dir,
            ClaimStats {
                namespace, name, ..
            },
            full,
        ) in all
        {
            if before.get(&dir) != Some(&full) {
                // A node may write only the claims of its pods.
                if pods
                    .by_index(BY_CLAIM, &format!("{namespace}/{name}"))
                    .is_empty()
                    || Instant::now() >= deadline
                {
                    continue;
                }
                let api: Api<PersistentVolumeClaim> =
                    Api::namespaced(config.client.clone(), &namespace);
                let patch = Patch::Strategic(
                    json!({"status": {"conditions": [condition(full, &config.node_name)]}}),
                );
                let patched = timeout_at(
                    deadline,
                    api.patch_status(&name, &PatchParams::default(), &patch),
                )
                .await;
                if !matches!(patched, Ok(Ok(_))) {
                    tracing::debug!(
                        namespace,
                        name,
                        ?patched,
                        "cannot report the usage of a claim; retrying"
                    );
                    continue;
                }
            }
            reported.insert(dir, full);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
