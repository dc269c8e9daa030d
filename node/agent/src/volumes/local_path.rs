//! PersistentVolumes that are directories of this node.
//!
//! A directory is made when a pod first mounts its volume, and removed when the volume is deleted. Of that the node hears
//! through the volume itself, which stays in the API until the node takes its finalizer away: so it does not matter when
//! the node comes to it.

use super::tree;
use crate::node::Node;
use crate::pod::bound::BoundPod;
use euston_api::labels::HOSTNAME;
use euston_api::volumes::{FINALIZER_LOCAL_PATH, FINALIZER_VOLUME, local_path_node, pod_claims};
use euston_client::{Informer, Next, ObjectKey, Selection, WorkQueue, errors, run_workers};
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The volumes' place in the node's data directory.
const VOLUMES: &str = "volumes";
/// A directory that is being removed has this before its name; no volume can be called so.
const REMOVED: &str = ".removed-";
/// Volumes removed at one time. It is the disk that has to do it.
const WORKERS: usize = 2;
/// Between looks at a volume that is to go while a pod still has it.
const IN_USE: Duration = Duration::from_secs(1);
/// Index of the node's pods by the `namespace/name` of their claims.
const BY_CLAIM: &str = "claim";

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

/// The directory of a volume.
///
/// # Errors
/// When the handle is no plain name: people can write volumes too.
pub(super) fn place(data_dir: &Path, handle: &str) -> Result<PathBuf, String> {
    let mut parts = Path::new(handle).components();
    match (parts.next(), parts.next()) {
        (Some(Component::Normal(name)), None) if !handle.starts_with('.') && name == handle => {
            Ok(data_dir.join(VOLUMES).join(handle))
        }
        _ => Err(format!(
            "the volumeHandle {handle:?} must be a directory name that contains no '/' and does not begin with '.'"
        )),
    }
}

/// What is to be done about a volume.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Nothing before it changes.
    Nothing,
    /// It is deleted: the data goes too, or stays if it is to be retained; then the volume may go.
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

/// Removes a directory, in one step for whoever looks at its name.
fn remove(dir: &Path) -> io::Result<()> {
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    let removed = dir.with_file_name(format!("{REMOVED}{name}"));
    // What an earlier attempt left would be in the way.
    tree::remove(&removed)?;
    match fs::rename(dir, &removed) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done.and_then(|()| tree::remove(&removed)),
    }
}

/// Keeps the node's directories like its volumes in the API, until shutdown.
pub(crate) async fn keep(node: Arc<Node>, pods: Informer<BoundPod>) {
    let client = node.config.client.clone();
    let mine = Selection::labels(format!("{HOSTNAME}={}", node.config.node_name));
    let volumes: Informer<PersistentVolume> =
        Informer::start(client.clone(), mine, node.shutdown.clone());
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    volumes.on_change({
        let queue = queue.clone();
        move |delta| {
            if let Some(volume) = delta.new {
                queue.add(ObjectKey::of(&volume.metadata));
            }
        }
    });
    let shutdown = node.shutdown.clone();
    let reconcile = move |key: ObjectKey| {
        let (node, volumes, pods) = (node.clone(), volumes.clone(), pods.clone());
        async move {
            match volumes.get_key(&key) {
                Some(volume) => look_at(&node, &volume, &pods).await,
                None => Ok(Next::Done),
            }
        }
    };
    run_workers("local-path", queue, WORKERS, shutdown, reconcile).await;
}

async fn look_at(
    node: &Node,
    volume: &PersistentVolume,
    pods: &Informer<BoundPod>,
) -> Result<Next, String> {
    let Step::LetGo { with_data } = step(volume, &node.config.node_name) else {
        return Ok(Next::Done);
    };
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    let spec = volume.spec.clone().unwrap_or_default();
    if let Some(claim) = &spec.claim_ref {
        let part = |text: &Option<String>| text.clone().unwrap_or_default();
        let claim = format!("{}/{}", part(&claim.namespace), part(&claim.name));
        let users = pods.by_index(BY_CLAIM, &claim);
        // A new claim of that name has another volume; its pods are none of this one's.
        let uses = |pod: &Arc<BoundPod>| mounts(node, pod, &spec.csi);
        if !pods.is_synced() || users.iter().any(uses) {
            return Ok(Next::After(IN_USE));
        }
    }
    if let Some(csi) = spec.csi.filter(|_| with_data) {
        let dir = place(&node.config.data_dir, &csi.volume_handle)?;
        let shown = dir.display().to_string();
        tokio::task::spawn_blocking(move || remove(&dir))
            .await
            .map_err(|error| error.to_string())?
            .map_err(|error| {
                format!("cannot remove {shown}, the data of PersistentVolume {name}: {error}")
            })?;
        tracing::info!(volume = name, "removed the data of a deleted volume");
    }
    let finalizers = volume.metadata.finalizers.iter().flatten();
    let others: Vec<_> = finalizers.filter(|f| *f != FINALIZER_LOCAL_PATH).collect();
    let patch = json!({"metadata": {
        "resourceVersion": volume.metadata.resource_version,
        "finalizers": others,
    }});
    let api: Api<PersistentVolume> = Api::all(node.config.client.clone());
    let params = PatchParams::default();
    match api.patch(name, &params, &Patch::Merge(patch)).await {
        Ok(_) => Ok(Next::Done),
        // Somebody else let go of it too; the newer state is on its way.
        Err(error) if errors::is_not_found(&error) || errors::is_conflict(&error) => Ok(Next::Done),
        Err(error) => Err(format!(
            "cannot release the PersistentVolume {name}: {error}"
        )),
    }
}

/// Whether a pod of this node was given the directory.
fn mounts(
    node: &Node,
    pod: &BoundPod,
    csi: &Option<k8s_openapi::api::core::v1::CSIPersistentVolumeSource>,
) -> bool {
    let meta = &pod.metadata;
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let (namespace, name, uid) = (text(&meta.namespace), text(&meta.name), text(&meta.uid));
    let pod_dir = crate::logs::pod_dir(&node.config.data_dir, &namespace, &name, &uid);
    let handle = csi.as_ref().map(|csi| csi.volume_handle.as_str());
    let dir = handle.and_then(|handle| place(&node.config.data_dir, handle).ok());
    let claims = pod_claims(&name, pod.spec());
    claims.into_iter().any(|claim| {
        fs::read_link(super::dir(&pod_dir, &claim.volume)).ok() == dir && dir.is_some()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use euston_api::volumes::LOCAL_PATH;
    use serde_json::Value;

    #[test]
    fn a_handle_is_a_name_and_no_way_out() {
        let check = |handle: &str, expect: Option<&str>| {
            let got = place(Path::new("/data"), handle).ok();
            assert_eq!(got, expect.map(PathBuf::from), "{handle:?}");
        };
        check("pvc-1", Some("/data/volumes/pvc-1"));
        for bad in [
            "",
            ".",
            "..",
            "../x",
            "a/b",
            "/etc",
            "a/",
            "./a",
            ".removed-x",
            "a/..",
        ] {
            check(bad, None);
        }
    }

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

    #[test]
    fn a_directory_is_removed_whatever_was_left_of_an_earlier_attempt() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("pvc-1");
        for left in [&dir, &root.path().join(".removed-pvc-1")] {
            fs::create_dir(left).unwrap();
            fs::write(left.join("x"), "").unwrap();
        }
        remove(&dir).unwrap();
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
        remove(&dir).unwrap();
    }
}
