//! Image garbage collection. The least recently used images are removed first, and those that this
//! node's pods need are kept. Follows Kubernetes
//! (<https://kubernetes.io/docs/concepts/architecture/garbage-collection/#container-image-lifecycle>).

use super::Images;
use super::store::{Stored, files_of, image_of, seconds};
use crate::pod::bound::BoundPod;
use crate::volumes;
use euston_client::Informer;
use euston_runtime::disk::on_disk;
use k8s_openapi::api::core::v1::ContainerImage;
use std::collections::HashSet;
use std::path::Path;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Collection starts above the first share of the disk or of the images' budget, and stops at the
/// second: the kubelet's `imageGCHighThresholdPercent` and `imageGCLowThresholdPercent`.
const HIGH_PERCENT: u64 = 85;
const LOW_PERCENT: u64 = 80;
/// An image that was used this recently stays: its pod may be on the way (`imageMinimumGCAge`).
const AGE_MIN: Duration = Duration::from_secs(120);
/// The interval of collection. It also runs after each pull.
const EVERY: Duration = Duration::from_secs(300);
/// The delay after a pull, because pulls come in bursts.
const PAUSE: Duration = Duration::from_secs(1);
/// Images in the node's status, and names of each: the kubelet's `nodeStatusMaxImages` and its bound for names.
const SHOWN_MAX: usize = 50;
const NAMES_SHOWN_MAX: usize = 5;

/// The disk that images are on, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Disk {
    /// What images may take.
    pub(crate) budget: u64,
    pub(crate) total: u64,
    pub(crate) free: u64,
}

/// The default budget for images and their compiled code: a tenth of the disk, but enough for a few
/// hundred images on a small one.
pub(crate) fn default_budget(dir: &Path) -> u64 {
    const LEAST: u64 = 2 << 30;
    let (total, _) = measure(dir);
    (total / 10).max(LEAST)
}

/// Bytes of a disk, and how many of them are free.
fn measure(dir: &Path) -> (u64, u64) {
    match rustix::fs::statvfs(dir) {
        Ok(fs) => (
            fs.f_blocks.saturating_mul(fs.f_frsize),
            fs.f_bavail.saturating_mul(fs.f_frsize),
        ),
        // Treat an unknown disk as empty; the budget still applies.
        Err(_) => (u64::MAX, u64::MAX),
    }
}

/// The bytes to free to reach the low threshold; 0 unless `used` is above the high one.
fn excess(used: u64, whole: u64) -> u64 {
    if used > whole / 100 * HIGH_PERCENT {
        used - whole / 100 * LOW_PERCENT
    } else {
        0
    }
}

/// The images to remove, and the bytes that still have to be freed afterwards. Each image is paired
/// with whether it is in use.
fn plan(mut stored: Vec<(Stored, bool)>, disk: Disk, now: u64) -> (Vec<String>, u64) {
    let taken = stored.iter().map(|(stored, _)| stored.bytes).sum();
    let on_disk = disk.total.saturating_sub(disk.free);
    let mut left = excess(taken, disk.budget).max(excess(on_disk, disk.total));
    stored.retain(|(stored, in_use)| {
        // A time in the future is from a clock that has been corrected since.
        !in_use && now.abs_diff(stored.used) >= AGE_MIN.as_secs()
    });
    stored.sort_by_key(|(stored, _)| (stored.used <= now, stored.used));
    let mut gone = Vec::new();
    for (stored, _) in stored {
        if left == 0 {
            break;
        }
        left = left.saturating_sub(stored.bytes);
        gone.push(stored.content);
    }
    (gone, left)
}

impl Images {
    /// Notifies when the stored images change.
    pub(crate) fn changes(&self) -> tokio::sync::watch::Receiver<u64> {
        self.shared.changes.subscribe()
    }

    /// What is on disk, with the compiled code that belongs to it.
    fn stored(&self) -> Vec<Stored> {
        let mut stored = self.shared.store.list();
        for stored in &mut stored {
            for program in self.shared.store.programs(&stored.content) {
                stored.bytes += self.shared.runtime.code_bytes(&program);
            }
        }
        stored
    }

    /// For the node's status: the largest ones.
    pub(crate) fn shown(&self) -> Vec<ContainerImage> {
        let mut stored = self.stored();
        stored.sort_by_key(|stored| std::cmp::Reverse(stored.bytes));
        stored.truncate(SHOWN_MAX);
        let show = |stored: Stored| {
            let mut names = stored.ids;
            names.truncate(NAMES_SHOWN_MAX - 1);
            names.extend(stored.names.iter().map(|name| image_of(name).to_owned()));
            names.truncate(NAMES_SHOWN_MAX);
            ContainerImage {
                names: Some(names),
                size_bytes: i64::try_from(stored.bytes).ok(),
            }
        };
        stored.into_iter().map(show).collect()
    }

    /// Under disk pressure, removes every image that no pod of this node needs. Returns whether
    /// there was any.
    pub(crate) async fn reclaim(&self, pods: &Informer<BoundPod>) -> bool {
        const NONE: Disk = Disk {
            budget: 0,
            total: 0,
            free: 0,
        };
        let (removed, _) = self.collect(&wanted(pods), NONE).await;
        removed > 0
    }

    /// Removes excess images, except those named in `wanted`. Returns their number, and the bytes
    /// that could not be freed.
    pub(super) async fn collect(&self, wanted: &HashSet<String>, disk: Disk) -> (usize, u64) {
        let shared = &self.shared;
        let running = |name: &String| {
            let slot = shared.slots.lock().get(name).cloned();
            // Locked means that it is being started or pulled.
            slot.is_some_and(|slot| slot.try_lock().map_or(true, |slot| slot.runs()))
        };
        let pods = shared.pods.clone();
        // If the links cannot be listed, keep everything that might be linked.
        let linked = on_disk(move || volumes::linked(&pods)).await;
        let linked = linked.map_err(|error| error.to_string()).and_then(|found| {
            found.map_err(|error| format!("cannot read the volumes of pods: {error}"))
        });
        let linked = match linked {
            Ok(linked) => linked,
            Err(error) => {
                tracing::warn!(error, "skipping image garbage collection");
                return (0, 0);
            }
        };
        let stored = self.stored().into_iter().map(|stored| {
            let mut names = stored.names.iter();
            let in_use = names.any(|name| wanted.contains(name) || running(name))
                || shared.bundle_in_use(&stored.content)
                || linked.contains(&shared.store.path(&stored.content));
            (stored, in_use)
        });
        let stored: Vec<_> = stored.collect();
        let (gone, lacking) = plan(stored.clone(), disk, seconds());
        if gone.is_empty() {
            return (0, lacking);
        }
        let names = stored
            .iter()
            .filter(|(stored, _)| gone.contains(&stored.content))
            .flat_map(|(stored, _)| &stored.names);
        for name in names {
            tracing::info!(image = name, "removing an unused image to free disk");
            shared.slots.lock().remove(name);
        }
        shared
            .bundles
            .lock()
            .retain(|content, _| !gone.contains(content));
        let programs = |stored: &(Stored, bool)| shared.store.programs(&stored.0.content);
        let (removed, kept): (Vec<_>, Vec<_>) = stored
            .iter()
            .partition(|(stored, _)| gone.contains(&stored.content));
        let removed: HashSet<_> = removed.into_iter().flat_map(programs).collect();
        let kept: HashSet<_> = kept.into_iter().flat_map(programs).collect();
        if let Err(error) = shared.store.remove(&gone).await {
            tracing::warn!(%error, "cannot remove unused images");
        }
        for program in removed.difference(&kept) {
            shared.runtime.forget(program);
        }
        shared.changes.send_modify(|count| *count += 1);
        (gone.len(), lacking)
    }

    /// Collects images until shutdown. `pods` are those of this node.
    pub(crate) async fn keep_tidy(
        self,
        pods: Informer<BoundPod>,
        dir: std::path::PathBuf,
        budget: u64,
        shutdown: CancellationToken,
    ) {
        let work = async {
            // The images in use are unknown until the pods are listed.
            if !pods.synced().await {
                return;
            }
            let mut changes = self.changes();
            loop {
                tokio::select! {
                    changed = changes.changed() => if changed.is_err() { return },
                    () = tokio::time::sleep(EVERY) => {}
                }
                tokio::time::sleep(PAUSE).await;
                changes.mark_unchanged();
                let (total, free) = measure(&dir);
                let disk = Disk {
                    budget,
                    total,
                    free,
                };
                let (_, lacking) = self.collect(&wanted(&pods), disk).await;
                if lacking > 0 {
                    tracing::warn!(
                        lacking_bytes = lacking,
                        budget_bytes = budget,
                        "the disk is too full or images exceed --image-disk, and no unused image is left to remove"
                    );
                }
            }
        };
        tokio::select! {
            () = work => {}
            () = shutdown.cancelled() => {}
        }
    }
}

/// The images of all pods that run or are to run here.
fn wanted(pods: &Informer<BoundPod>) -> HashSet<String> {
    let mut wanted = HashSet::new();
    for pod in pods.list() {
        if pod.has_ended() {
            continue;
        }
        let spec = pod.spec();
        let containers = spec.containers.iter();
        for container in containers.chain(spec.init_containers.iter().flatten()) {
            wanted.extend(container.image.clone());
        }
        let ephemeral = spec.ephemeral_containers.iter().flatten();
        wanted.extend(ephemeral.filter_map(|container| container.image.clone()));
        let volumes = spec.volumes.iter().flatten();
        let images = volumes.filter_map(|volume| volume.image.as_ref()?.reference.as_deref());
        wanted.extend(images.map(files_of));
    }
    wanted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_unused_go_until_the_low_mark_and_those_in_use_stay() {
        // (bytes, seconds since it was used, in use)
        let images = [
            (30, 1000, false),
            (30, 5000, true),
            (20, 3000, false),
            (10, 60, false),
        ];
        for (budget, total, free, expect, lacking) in [
            // 90 are taken.
            (200, 10_000, 9_000, "", 0),
            (106, 10_000, 9_000, "", 0),
            (105, 10_000, 9_000, "2", 0),
            (80, 10_000, 9_000, "20", 0),
            // Removing all eligible images is not enough.
            (40, 10_000, 9_000, "20", 8),
            // The disk is above its threshold because of other files.
            (200, 1000, 151, "", 0),
            (200, 1000, 149, "20", 1),
            // With no budget, every unused image is removed.
            (0, 0, 0, "20", 40),
        ] {
            let stored = images.iter().enumerate().map(|(number, image)| {
                let stored = Stored {
                    content: number.to_string(),
                    bytes: image.0 * 100,
                    used: 10_000 - image.1,
                    names: Vec::new(),
                    ids: Vec::new(),
                };
                (stored, image.2)
            });
            let disk = Disk {
                budget: budget * 100,
                total: total * 100,
                free: free * 100,
            };
            let (gone, left) = plan(stored.collect(), disk, 10_000);
            assert_eq!(gone.concat(), expect, "{disk:?}");
            assert_eq!(left, lacking * 100, "{disk:?}");
        }
    }

    #[test]
    fn an_image_that_was_used_under_a_wrong_clock_is_still_collected() {
        let stored = [1000, 9_000_000].map(|used| {
            (
                Stored {
                    content: used.to_string(),
                    bytes: 500,
                    used,
                    names: Vec::new(),
                    ids: Vec::new(),
                },
                false,
            )
        });
        let disk = Disk {
            budget: 1000,
            total: 0,
            free: 0,
        };
        assert_eq!(plan(stored.into(), disk, 10_000).0, ["9000000"]);
    }
}
