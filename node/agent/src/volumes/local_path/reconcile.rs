//! Keeps the node's directories and its PersistentVolumes in step.
//!
//! A deleted volume stays in the API until the node has removed its directory and its finalizer. A directory that the API
//! has no volume for, as after a restore of an older backup, gets a retained one.

use super::{Directories, is_mounted_by, mount, usage};
use crate::config::AgentConfig;
use crate::metrics::volumes::VolumeStats;
use crate::pod::bound::BoundPod;
use crate::volumes::space::Disks;
use euston_api::labels::HOSTNAME;
use euston_api::local_path::{Directory, Transfer, retained_copy};
use euston_api::volumes::{FINALIZER_LOCAL_PATH, FINALIZER_VOLUME, local_path_node, pod_claims};
use euston_client::{Api, Informer, Next, ObjectKey, Selection, WorkQueue, errors, run_workers};
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::ResourceExt;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The queue's key for the search for directories without a volume. No volume has this name.
const UNKNOWN_DIRECTORIES: &str = "(unknown directories)";
/// Volumes removed concurrently. Few, because the disk is the bottleneck.
const WORKERS: usize = 2;
/// The poll interval for a deleted volume that a pod still uses.
const IN_USE: Duration = Duration::from_secs(1);
/// Index of the node's pods by the `namespace/name` of their claims.
pub(super) const BY_CLAIM: &str = "claim";

/// The index that [`keep`] needs.
pub(crate) fn pod_index() -> (&'static str, fn(&BoundPod) -> Vec<String>) {
    (BY_CLAIM, |pod| {
        let meta = &pod.metadata;
        let name = meta.name.as_deref().unwrap_or_default();
        let namespace = meta.namespace.as_deref().unwrap_or_default();
        let claims = pod_claims(name, pod.spec());
        claims
            .into_iter()
            .map(|c| format!("{namespace}/{}", c.claim))
            .collect()
    })
}

/// What is to be done about a volume.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Nothing before it changes.
    Nothing,
    /// It is deleted: remove the data unless it is retained, then remove the finalizer.
    LetGo { with_data: bool },
}

fn step(volume: &PersistentVolume, me: &str) -> Step {
    let held = |name: &str| {
        let finalizers = volume.metadata.finalizers.iter().flatten();
        finalizers.into_iter().any(|f| f == name)
    };
    if volume.metadata.deletion_timestamp.is_none()
        || local_path_node(volume) != Some(me)
        || !held(FINALIZER_LOCAL_PATH)
        // A claim still has it.
        || held(FINALIZER_VOLUME)
    {
        return Step::Nothing;
    }
    let spec = volume.spec.as_ref();
    let policy = spec.and_then(|s| s.persistent_volume_reclaim_policy.as_deref());
    Step::LetGo {
        with_data: policy == Some("Delete"),
    }
}

/// Runs until shutdown.
pub(crate) async fn keep(
    config: Arc<AgentConfig>,
    (disks, stats): (Arc<Disks>, Arc<VolumeStats>),
    pods: Informer<BoundPod>,
    shutdown: CancellationToken,
) {
    let client = config.client.clone();
    let mine = Selection::labels(format!("{HOSTNAME}={}", config.node_name));
    let volumes: Informer<PersistentVolume> = Informer::start(client, mine, shutdown.clone());
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    volumes.on_change({
        let (queue, disks, config) = (queue.clone(), disks.clone(), config.clone());
        move |delta| match (delta.old, delta.new) {
            (_, Some(volume)) => {
                usage::apply_size(&disks, &config.data_dir, volume);
                queue.add(ObjectKey::of(&volume.metadata));
            }
            // A move removes its source itself.
            (Some(moved), None) if Transfer::of(moved).is_some() => {}
            _ => queue.add(ObjectKey::cluster(UNKNOWN_DIRECTORIES)),
        }
    });
    if shutdown.run_until_cancelled(volumes.synced()).await != Some(true) {
        return;
    }
    queue.add(ObjectKey::cluster(UNKNOWN_DIRECTORIES));
    let reports = usage::report(config.clone(), disks, stats, volumes.clone(), pods.clone());
    let reconciler = Arc::new(Reconciler {
        config,
        volumes,
        pods,
    });
    let reconcile = move |key: ObjectKey| {
        let reconciler = reconciler.clone();
        async move { reconciler.reconcile(&key).await }
    };
    let workers = run_workers("local-path", queue, WORKERS, shutdown.clone(), reconcile);
    tokio::join!(workers, shutdown.run_until_cancelled(Box::pin(reports)));
}

struct Reconciler {
    config: Arc<AgentConfig>,
    volumes: Informer<PersistentVolume>,
    pods: Informer<BoundPod>,
}

impl Reconciler {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, String> {
        if &*key.name == UNKNOWN_DIRECTORIES {
            return self.retain_unknown().await.map(|()| Next::Done);
        }
        let me = &self.config.node_name;
        let Some(volume) = self.volumes.get_key(key) else {
            return Ok(Next::Done);
        };
        let Some(directory) = Directory::of(&volume).filter(|one| one.node == *me) else {
            return Ok(Next::Done);
        };
        let result = match step(&volume, me) {
            Step::LetGo { with_data } => self.release(&volume, directory, with_data).await,
            Step::Nothing => self.record(&volume, directory).await.map(|()| Next::Done),
        };
        result.map_err(|error| format!("PersistentVolume {}: {error}", key.name))
    }

    fn api(&self) -> Api<PersistentVolume> {
        Api::all(self.config.client.clone())
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(Directories) -> io::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let directories = Directories::new(&self.config.data_dir);
        let done = tokio::task::spawn_blocking(move || work(directories)).await;
        done.map_err(|e| e.to_string())?.map_err(|e| e.to_string())
    }

    /// The number of volumes that refer to the directory.
    fn references(&self, directory: &Directory) -> usize {
        let all = self.volumes.list().into_iter();
        all.filter(|one| Directory::of(one).as_ref() == Some(directory))
            .count()
    }

    /// Records, on disk and in the API, that the volume's directory exists.
    async fn record(&self, volume: &PersistentVolume, directory: Directory) -> Result<(), String> {
        let is_settled =
            volume.metadata.deletion_timestamp.is_none() && Transfer::of(volume).is_none();
        let Some(copy) = retained_copy(volume).filter(|_| is_settled) else {
            return Ok(());
        };
        let exists = self.on_disk(move |all| match all.path(&directory.handle) {
            Ok(path) if path.is_dir() => all.record(&directory.handle, &copy).map(|()| true),
            _ => Ok(false),
        });
        if !exists.await? {
            return Ok(());
        }
        match mount::mark_created(&self.config.client, volume).await {
            Err(error) if !errors::is_not_found(&error) => Err(error.to_string()),
            _ => Ok(()),
        }
    }

    async fn retain_unknown(&self) -> Result<(), String> {
        let known = self.volumes.list();
        let known = known.iter().filter_map(|volume| Directory::of(volume));
        let known: ahash::AHashSet<String> = known.map(|one| one.handle).collect();
        for copy in self.on_disk(|all| all.records()).await? {
            let is_unknown = Directory::of(&copy).is_some_and(|one| {
                one.node == self.config.node_name && !known.contains(&one.handle)
            });
            if !is_unknown {
                continue;
            }
            let name = copy.name_any();
            match self.api().create(&PostParams::default(), &copy).await {
                Ok(_) => tracing::warn!(
                    "a volume of this node is unknown to the cluster; it is retained as the PersistentVolume {name}"
                ),
                Err(error) if errors::is_already_exists(&error) => {}
                Err(error) => {
                    return Err(format!(
                        "cannot create the PersistentVolume {name}: {error}"
                    ));
                }
            }
        }
        Ok(())
    }

    async fn release(
        &self,
        volume: &PersistentVolume,
        directory: Directory,
        with_data: bool,
    ) -> Result<Next, String> {
        let data_dir = &self.config.data_dir;
        let path = Directories::new(data_dir).path(&directory.handle);
        if let Ok(path) = path
            && self.references(&directory) <= 1
        {
            let claim = volume.spec.as_ref().and_then(|s| s.claim_ref.clone());
            let claim = claim.unwrap_or_default();
            let [namespace, name] = [claim.namespace, claim.name].map(Option::unwrap_or_default);
            let users = self.pods.by_index(BY_CLAIM, &format!("{namespace}/{name}"));
            // A new claim of that name has another volume, so its pods do not count.
            let is_mounted = users.iter().any(|pod| is_mounted_by(pod, data_dir, &path));
            if is_mounted || !self.pods.is_synced() {
                return Ok(Next::After(IN_USE));
            }
            let removed = self.on_disk(move |all| match with_data {
                true => all.remove(&directory.handle),
                false => all.forget(&directory.handle),
            });
            let shown = path.display();
            let removed = removed.await;
            removed.map_err(|error| format!("cannot remove {shown}: {error}"))?;
            if with_data {
                tracing::info!(
                    volume = volume.name_any(),
                    "removed the data of a deleted volume"
                );
            }
        }
        let finalizers = volume.metadata.finalizers.iter().flatten();
        let others: Vec<_> = finalizers.filter(|f| *f != FINALIZER_LOCAL_PATH).collect();
        let patch = Patch::Merge(json!({"metadata": {
            "resourceVersion": volume.metadata.resource_version,
            "finalizers": others,
        }}));
        let (api, name) = (self.api(), volume.name_any());
        match api.patch(&name, &PatchParams::default(), &patch).await {
            // The informer delivers the newer state.
            Err(error) if !errors::is_not_found(&error) && !errors::is_conflict(&error) => {
                Err(format!("cannot remove its finalizer: {error}"))
            }
            _ => Ok(Next::Done),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use euston_api::volumes::LOCAL_PATH;
    use serde_json::Value;

    #[test]
    fn data_goes_when_its_volume_does_and_not_before() {
        let volume = |change: Value| -> PersistentVolume {
            let mut base = json!({
                "metadata": {"name": "pv", "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": [FINALIZER_LOCAL_PATH]},
                "spec": {"persistentVolumeReclaimPolicy": "Delete",
                    "csi": {"driver": LOCAL_PATH, "volumeHandle": "pv", "volumeAttributes": {"node": "n1"}}},
            });
            for (path, value) in change.as_object().into_iter().flatten() {
                *base.pointer_mut(path).unwrap() = value.clone();
            }
            serde_json::from_value(base).unwrap()
        };
        let check = |change: Value, expect: Step| {
            assert_eq!(step(&volume(change.clone()), "n1"), expect, "{change}");
        };
        check(json!({}), Step::LetGo { with_data: true });
        check(
            json!({"/spec/persistentVolumeReclaimPolicy": "Retain"}),
            Step::LetGo { with_data: false },
        );
        check(json!({"/metadata/deletionTimestamp": null}), Step::Nothing);
        check(
            json!({"/spec/csi/volumeAttributes/node": "n2"}),
            Step::Nothing,
        );
        check(json!({"/spec/csi/driver": "x.com"}), Step::Nothing);
        check(json!({"/metadata/finalizers": []}), Step::Nothing);
        let held = [FINALIZER_LOCAL_PATH, FINALIZER_VOLUME];
        check(json!({"/metadata/finalizers": held}), Step::Nothing);
    }
}
