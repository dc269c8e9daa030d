//! Node pressure: monitors the node's free resources, reports them to the API, and evicts pods.
//! [`crate::eviction`] makes the decisions.

use crate::clock::Clock;
use crate::config::{AgentConfig, Capacity};
use crate::eviction::plan::{LastShortages, Usage, keep_causes, message, victim};
use crate::eviction::threshold::{Reading, Readings, Shortage, Signal};
use crate::health::Health;
use crate::images::Images;
use crate::manager::Manager;
use crate::pod::bound::BoundPod;
use crate::pod::state::EndCause;
use crate::volumes::{self, tree};
use euston_client::{EventRecorder, EventType, reference};
use euston_sandbox::Runtime;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The monitoring interval. Guests can fill hundreds of megabytes in a second, and a check costs
/// microseconds.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The grace period of an evicted pod. It is short, because the node cannot wait.
const GRACE: Duration = Duration::from_secs(1);
/// How long an eviction is awaited before the next check. Disk pressure evicts no further pod until its files are removed.
const EVICTION_MAX: Duration = Duration::from_secs(10);

/// What the monitor measures, reports to and reclaims from.
pub(crate) struct PressureMonitor {
    pub(crate) config: Arc<AgentConfig>,
    pub(crate) capacity: Capacity,
    pub(crate) sandboxes: Runtime,
    pub(crate) images: Images,
    pub(crate) health: watch::Sender<Health>,
    pub(crate) events: EventRecorder,
    pub(crate) clock: Clock,
    pub(crate) shutdown: CancellationToken,
}

/// Watches until the agent shuts down.
pub(crate) async fn run(monitor: PressureMonitor, manager: Manager) {
    let work = async {
        let (mut last, mut evicted) = (LastShortages::default(), None);
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let shortages = monitor.config.eviction.shortages(&read(&monitor));
            let (memory, disk) = last.note(&shortages, monitor.clock.now().mono);
            monitor.health.send_if_modified(|health| {
                let before = (health.memory_pressure, health.disk_pressure);
                (health.memory_pressure, health.disk_pressure) = (memory, disk);
                before != (memory, disk)
            });
            if let Some(shortage) = shortages.first() {
                relieve(&monitor, &manager, shortage, &mut evicted).await;
            }
        }
    };
    monitor.shutdown.run_until_cancelled(work).await;
}

/// Removes unused images and large logs of ended pods or, if there are none, evicts one pod and waits for it. `evicted` is
/// the UID of the last one. Usage is measured again before the next eviction
/// (<https://kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction/#reclaim-node-resources>).
async fn relieve(
    monitor: &PressureMonitor,
    manager: &Manager,
    shortage: &Shortage,
    evicted: &mut Option<String>,
) {
    let running = manager.running();
    if shortage.signal != Signal::Memory
        && (running.iter().any(|(pod, _)| pod.metadata.uid == *evicted)
            || monitor.images.reclaim(manager.pods()).await
            || remove_ended_logs(&monitor.config.data_dir, manager).await)
    {
        return;
    }
    let pods: Vec<_> = running
        .into_iter()
        .map(|(pod, published)| {
            let memory = published.live.iter().map(|(name, live)| {
                let used = live.application.usage().memory_bytes;
                (name.clone(), used)
            });
            (pod, memory.collect::<Vec<_>>())
        })
        .collect();
    let data_dir = monitor.config.data_dir.clone();
    let signal = shortage.signal;
    // Under disk pressure this walks all files of all pods, which is then worth its cost.
    let usages = tokio::task::spawn_blocking(move || {
        let usage = |(pod, memory): (Arc<BoundPod>, Vec<(String, u64)>)| {
            let usage = match signal {
                Signal::Memory => memory_of(&pod, &data_dir, &memory),
                Signal::Disk | Signal::Inodes => disk_of(&pod, &data_dir, signal),
            };
            (pod, usage)
        };
        pods.into_iter().map(usage).collect::<Vec<_>>()
    });
    let Ok(mut usages) = usages.await else { return };
    if signal != Signal::Memory {
        keep_causes(
            &mut usages,
            |pod| pod.metadata.namespace.as_deref().unwrap_or_default(),
            shortage,
        );
    }
    let Some((pod, usage)) = victim(&usages, signal.least()) else {
        return;
    };
    let message = message(shortage, usage);
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    tracing::warn!(pod = name, %message, "evicting a pod");
    monitor.events.event(
        &reference(&**pod),
        EventType::Warning,
        "Evicted",
        message.clone(),
    );
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    *evicted = Some(uid.to_owned());
    let ended = manager.end(uid, EndCause::Evicted(message), GRACE);
    // The next check shows whether that was enough.
    let _ = tokio::time::timeout(EVICTION_MAX, ended).await;
}

/// Returns whether that freed anything.
async fn remove_ended_logs(data_dir: &Path, manager: &Manager) -> bool {
    let ended = manager
        .pods()
        .list()
        .into_iter()
        .filter(|pod| pod.has_ended());
    let dirs: Vec<_> = ended.map(|pod| dir_of(&pod, data_dir)).collect();
    let release =
        |dir: &&PathBuf| volumes::release_pod(dir, volumes::KEPT_LOG_BYTES_MAX).unwrap_or(false);
    let released = tokio::task::spawn_blocking(move || dirs.iter().filter(release).count());
    released.await.is_ok_and(|count| count > 0)
}

fn dir_of(pod: &BoundPod, data_dir: &Path) -> PathBuf {
    let meta = &pod.metadata;
    let [namespace, name, uid] =
        [&meta.namespace, &meta.name, &meta.uid].map(|text| text.as_deref().unwrap_or_default());
    crate::layout::pod_dir(data_dir, namespace, name, uid)
}

fn priority(pod: &BoundPod) -> i32 {
    pod.spec().priority.unwrap_or(0)
}

/// A container's request, in whole units.
fn requested(pod: &BoundPod, container: &str, resource: &str) -> u64 {
    let spec = pod.spec();
    spec.containers
        .iter()
        .chain(spec.init_containers.iter().flatten())
        .find(|known| known.name == container)
        .and_then(|known| known.resources.as_ref()?.requests.as_ref()?.get(resource))
        .and_then(euston_api::quantity::parse_value)
        .and_then(|amount| u64::try_from(amount).ok())
        .unwrap_or(0)
}

/// The memory of containers, and the volumes in memory.
fn memory_of(pod: &BoundPod, data_dir: &Path, used: &[(String, u64)]) -> Usage {
    let container =
        |(name, used): &(String, u64)| (name.clone(), *used, requested(pod, name, "memory"));
    Usage {
        priority: priority(pod),
        containers: used.iter().map(container).collect(),
        besides: volumes::memory_of_pod(&dir_of(pod, data_dir))
            .map_or(0, |dir| size_of(&dir, Signal::Memory)),
    }
}

/// Logs of containers, and everything else in the pod's folder.
fn disk_of(pod: &BoundPod, data_dir: &Path, signal: Signal) -> Usage {
    let dir = dir_of(pod, data_dir);
    let size = |path: &Path| size_of(path, signal);
    let containers = pod.spec().containers.iter();
    let containers: Vec<_> = containers
        .map(|container| {
            let requested = requested(pod, &container.name, "ephemeral-storage");
            (
                container.name.clone(),
                size(&dir.join(&container.name)),
                requested,
            )
        })
        .collect();
    let logs: u64 = containers.iter().map(|(_, used, _)| used).sum();
    Usage {
        priority: priority(pod),
        besides: size(&dir).saturating_sub(logs),
        containers,
    }
}

/// The usage assumed for a directory that cannot be measured, because it could hold anything.
const UNMEASURED: u64 = 1 << 50;

/// Bytes or files below a folder.
fn size_of(dir: &Path, signal: Signal) -> u64 {
    match tree::size(dir) {
        Ok(size) if signal == Signal::Inodes => size.files,
        Ok(size) => size.bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => 0,
        Err(_) => UNMEASURED,
    }
}

/// The current readings. A resource that cannot be read counts as plentiful.
fn read(monitor: &PressureMonitor) -> Readings {
    let plenty = Reading {
        available: u64::MAX,
        capacity: u64::MAX,
    };
    let machine = euston_platform::resources::Memory::read().available;
    let budget = monitor.sandboxes.memory_available();
    let memory = Reading {
        available: machine.min(budget),
        capacity: u64::try_from(monitor.capacity.memory_bytes).unwrap_or(0),
    };
    let Ok(fs) = rustix::fs::statvfs(&monitor.config.data_dir) else {
        return Readings {
            memory,
            disk: plenty,
            inodes: plenty,
        };
    };
    let bytes = |blocks: u64| blocks.saturating_mul(fs.f_frsize);
    Readings {
        memory,
        disk: Reading {
            available: bytes(fs.f_bavail),
            capacity: bytes(fs.f_blocks),
        },
        // Some file systems have no fixed number of files, and say 0.
        inodes: match fs.f_files {
            0 => plenty,
            files => Reading {
                available: fs.f_favail,
                capacity: files,
            },
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pods_disk_is_its_logs_and_its_volumes() {
        let root = tempfile::tempdir().unwrap();
        let dir = crate::layout::pod_dir(root.path(), "shop", "p", "u");
        std::fs::create_dir_all(dir.join("main")).unwrap();
        std::fs::create_dir_all(dir.join("volumes~/cache")).unwrap();
        std::fs::write(dir.join("main/0.log"), [1; 10_000]).unwrap();
        std::fs::write(dir.join("volumes~/cache/a"), [1; 10_000]).unwrap();
        std::os::unix::fs::symlink("/", dir.join("volumes~/cache/world")).unwrap();
        let pod = serde_json::from_value(json!({
            "metadata": {"namespace": "shop", "name": "p", "uid": "u"},
            "spec": {"priority": 7, "containers": [{"name": "main",
                "resources": {"requests": {"ephemeral-storage": "1Ki"}}}]},
        }))
        .unwrap();
        let usage = disk_of(&pod, root.path(), Signal::Disk);
        assert_eq!(usage.priority, 7);
        let (name, logs, requested) = &usage.containers[0];
        assert_eq!((name.as_str(), *requested), ("main", 1024));
        // Whole blocks of the disk, and no more than these: the link is not followed.
        for used in [*logs, usage.besides] {
            assert!((10_000..100_000).contains(&used), "{used}");
        }
        assert_eq!(disk_of(&pod, root.path(), Signal::Inodes).besides, 5);
    }
}
