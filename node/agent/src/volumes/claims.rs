//! Resolves a pod's PersistentVolumeClaims to directories on this node. Messages match the
//! kubelet's.

use super::local_path::{self, Directories};
use super::space::Disks;
use crate::clock::Clock;
use crate::config::AgentConfig;
use crate::layout::volume_dir;
use euston_api::local_path::Directory;
use euston_api::owners;
use euston_api::volumes::{
    BIND_COMPLETED, LOCAL_PATH, PodClaim, annotation, is_for, local_path_node, pod_claims,
};
use euston_client::Api;
use k8s_openapi::api::core::v1::{
    HostPathVolumeSource, PersistentVolume, PersistentVolumeClaim, Pod, PodSpec,
};
use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

type PathFilter = Box<dyn Fn(&Path) -> bool + Send + Sync>;

/// Like the confinement itself, it applies to the whole process.
static IS_ACCESSIBLE: OnceLock<PathFilter> = OnceLock::new();

/// Declares the host paths that this process's confinement allows, which the kernel does not tell.
pub fn set_accessible_host_paths(is_accessible: PathFilter) {
    let _ = IS_ACCESSIBLE.set(is_accessible);
}

/// Where the data of volumes lies, by the volume's name in the pod.
pub(crate) type Claimed = HashMap<String, PathBuf>;

/// Finds the data of all claims of a pod. A pod keeps a directory that it was given and that still exists, also while its
/// claim is being deleted or no API server responds.
///
/// # Errors
/// A message for the pod's event.
pub(crate) async fn find(
    config: &AgentConfig,
    disks: &Disks,
    clock: Clock,
    pod: &Pod,
    spec: &PodSpec,
    pod_dir: &Path,
) -> Result<Claimed, String> {
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let mut claimed = Claimed::new();
    for claim in pod_claims(name, spec) {
        let linked = fs::read_link(volume_dir(pod_dir, &claim.volume)).ok();
        let linked = linked.map(|target| Directories::new(&config.data_dir).relocate(target));
        let path = match linked.filter(|path| path.exists()) {
            Some(path) => path,
            None => look_up(config, disks, clock, pod, &claim).await.map_err(|why| {
                let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
                format!(
                    "the volume {:?} cannot be set up: error processing PVC {namespace}/{}: {why}",
                    claim.volume, claim.claim
                )
            })?,
        };
        claimed.insert(claim.volume, path);
    }
    Ok(claimed)
}

async fn look_up(
    config: &AgentConfig,
    disks: &Disks,
    clock: Clock,
    pod: &Pod,
    wanted: &PodClaim,
) -> Result<PathBuf, String> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let client = &config.client;
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let read = |error: kube::Error| format!("failed to fetch PVC from API server: {error}");
    let claim = claims.get(&wanted.claim).await.map_err(read)?;
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    if wanted.ephemeral && !owners::is_controlled_by(&claim.metadata, uid) {
        return Err("it was not created for this pod (pod is not owner)".to_owned());
    }
    if claim.metadata.deletion_timestamp.is_some() {
        return Err("PVC is being deleted".to_owned());
    }
    let name = claim.spec.as_ref().and_then(|s| s.volume_name.as_deref());
    let Some(name) = name.filter(|_| annotation(&claim.metadata, BIND_COMPLETED).is_some()) else {
        return Err("PVC is not bound".to_owned());
    };
    let volumes: Api<PersistentVolume> = Api::all(client.clone());
    let volume = volumes
        .get(name)
        .await
        .map_err(|error| format!("failed to fetch PV {name} from API server: {error}"))?;
    if !is_for(&volume, &claim) {
        return Err(format!("the PV {name} belongs to another claim"));
    }
    let path = path_of(config, name, &volume)?;
    if let Some(directory) = Directory::of(&volume) {
        local_path::prepare(
            config,
            clock.now(),
            &volume,
            &directory.handle,
            wanted.ephemeral,
        )
        .await?;
        local_path::apply_size(disks, &config.data_dir, &volume);
    }
    Ok(path)
}

/// Where a volume lies on this node.
fn path_of(config: &AgentConfig, name: &str, volume: &PersistentVolume) -> Result<PathBuf, String> {
    let me = &config.node_name;
    let spec = volume.spec.clone().unwrap_or_default();
    if spec.volume_mode.as_deref() == Some("Block") {
        return Err("Wasm containers have no block devices, only file systems".to_owned());
    }
    if let Some(csi) = &spec.csi
        && csi.driver == LOCAL_PATH
    {
        // A pod bound without the scheduler could otherwise get an empty volume on the wrong node.
        return match local_path_node(volume) {
            Some(there) if there == me => {
                let path = Directories::new(&config.data_dir).path(&csi.volume_handle);
                path.map_err(|error| error.to_string())
            }
            other => Err(format!(
                "the data of the PV {name} is on the node {:?}, and this is {me}",
                other.unwrap_or_default()
            )),
        };
    }
    let host = spec.host_path.or_else(|| {
        spec.local.map(|local| HostPathVolumeSource {
            path: local.path,
            type_: Some("Directory".to_owned()),
        })
    });
    match host {
        Some(_) if !config.allow_host_path => Err(format!(
            "the PV {name} is a host path, and host paths are disabled on this node; enable them with --allow-host-path"
        )),
        Some(host) => host_path(&host),
        None => Err(format!(
            "this node supports only {LOCAL_PATH}, local and hostPath PersistentVolumes; the PV {name} is another kind"
        )),
    }
}

/// A path of the host, checked by its type.
///
/// # Errors
/// When it is not what its type says.
pub(super) fn host_path(host: &HostPathVolumeSource) -> Result<PathBuf, String> {
    let path = PathBuf::from(&host.path);
    let type_ = host.type_.as_deref().unwrap_or_default();
    let shown = &host.path;
    if IS_ACCESSIBLE.get().is_some_and(|allows| !allows(&path)) {
        let create = if path.exists() { "" } else { "create it and " };
        return Err(format!(
            "the confinement of this server's node does not include {shown}; {create}run `euston reload` on that \
             server. Devices and the server's own data and secrets are never included"
        ));
    }
    let make = |done: std::io::Result<()>| {
        done.map_err(|error| format!("hostPath type check failed: cannot create {shown}: {error}"))
    };
    if !path.exists() {
        match type_ {
            // Without a type nothing is checked, and container runtimes make what is missing.
            "DirectoryOrCreate" | "" => make(fs::create_dir_all(&path))?,
            "FileOrCreate" => make(fs::File::create_new(&path).map(drop))?,
            _ => {}
        }
    }
    let (right, what) = match type_ {
        "" => (path.exists(), "there"),
        "Directory" | "DirectoryOrCreate" => (path.is_dir(), "a directory"),
        "File" | "FileOrCreate" => (path.is_file(), "a file"),
        _ => {
            return Err(format!(
                "hostPath type {type_} is not supported: Wasm containers can access only directories and regular files"
            ));
        }
    };
    if right {
        Ok(path)
    } else {
        Err(format!("hostPath type check failed: {shown} is not {what}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_of_the_host_is_what_its_type_says() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("file"), "").unwrap();
        let check = |name: &str, type_: &str, expect: Result<(), &str>| {
            let path = root.path().join(name).display().to_string();
            let host = HostPathVolumeSource {
                path: path.clone(),
                type_: Some(type_.to_owned()),
            };
            match (host_path(&host), expect) {
                (Ok(found), Ok(())) => assert_eq!(found, PathBuf::from(path)),
                (Err(why), Err(part)) => assert!(why.ends_with(part), "{why}"),
                (got, _) => panic!("{name} {type_}: {got:?}"),
            }
        };
        check("file", "", Ok(()));
        check("file", "File", Ok(()));
        check("file", "Directory", Err("is not a directory"));
        check("made", "", Ok(()));
        check("made", "Directory", Ok(()));
        check("none", "Directory", Err("is not a directory"));
        check("none", "Socket", Err("only directories and regular files"));
        check("new/dir", "DirectoryOrCreate", Ok(()));
        check("new/file", "FileOrCreate", Ok(()));
        check(
            "file/x",
            "FileOrCreate",
            Err("Not a directory (os error 20)"),
        );
    }
}
