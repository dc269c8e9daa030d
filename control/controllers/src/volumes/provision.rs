//! Volumes that are directories of a node. Here they are made in the API only: the node makes the directory when it first
//! mounts it, and removes it before it lets the volume go.

use euston_api::local_path::{self, Directory, ENFORCE_SIZE};
use euston_api::volumes::{
    FINALIZER_LOCAL_PATH, FINALIZER_VOLUME, LOCAL_PATH, PROVISIONED_BY, claim_class,
};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The name of the volume that is made for a claim, as Kubernetes' provisioners call it.
pub(super) fn name(claim: &PersistentVolumeClaim) -> String {
    format!("pvc-{}", claim.metadata.uid.as_deref().unwrap_or_default())
}

/// The volume for a claim whose first pod goes to `node`.
///
/// # Errors
/// Why there can be none, for the claim's events.
pub(super) fn volume(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    node: Option<&str>,
) -> Result<PersistentVolume, String> {
    let spec = claim.spec.clone().unwrap_or_default();
    let class_name = claim_class(claim);
    let modes = spec.access_modes.unwrap_or_default();
    let shared = modes
        .iter()
        .find(|mode| !matches!(mode.as_str(), "ReadWriteOnce" | "ReadWriteOncePod"));
    if let Some(mode) = shared {
        return Err(format!(
            "volumes are local to one node, so {mode} is not supported; use ReadWriteOnce or ReadWriteOncePod"
        ));
    }
    if spec.volume_mode.as_deref() == Some("Block") {
        return Err("volumeMode Block is not supported; use Filesystem".to_owned());
    }
    if spec.selector.is_some() {
        return Err("claim Selector is not supported".to_owned());
    }
    if spec.data_source.is_some() || spec.data_source_ref.is_some() {
        return Err("data sources are not supported".to_owned());
    }
    let mut enforces_size = false;
    for (name, value) in class.parameters.iter().flatten() {
        enforces_size = value.parse().ok().filter(|_| name == ENFORCE_SIZE).ok_or_else(|| {
            format!(
                "the StorageClass {class_name:?} has the parameter {name:?}: {value:?}, but {LOCAL_PATH} takes only {ENFORCE_SIZE}: \"true\" or \"false\""
            )
        })?;
    }
    if class.mount_options.iter().flatten().next().is_some() {
        return Err(format!(
            "the StorageClass {class_name:?} has mountOptions, but {LOCAL_PATH} takes none"
        ));
    }
    let Some(node) = node else {
        return Err(format!(
            "volumes are local to one node, and no node is selected yet; the StorageClass {class_name:?} needs volumeBindingMode: WaitForFirstConsumer"
        ));
    };
    let name = name(claim);
    let capacity = spec.resources.and_then(|r| r.requests).unwrap_or_default();
    let annotations = [
        (PROVISIONED_BY, LOCAL_PATH),
        (local_path::STATE, local_path::NEW),
    ];
    let mut volume = PersistentVolume {
        metadata: ObjectMeta {
            name: Some(name.clone()),
            annotations: Some(annotations.map(|(k, v)| (k.into(), v.into())).into()),
            finalizers: Some(vec![
                FINALIZER_VOLUME.to_owned(),
                FINALIZER_LOCAL_PATH.to_owned(),
            ]),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeSpec {
            access_modes: Some(modes),
            capacity: Some(capacity),
            persistent_volume_reclaim_policy: Some(
                class
                    .reclaim_policy
                    .clone()
                    .unwrap_or_else(|| "Delete".to_owned()),
            ),
            storage_class_name: Some(class_name.to_owned()),
            volume_mode: Some("Filesystem".to_owned()),
            ..PersistentVolumeSpec::default()
        }),
        status: None,
    };
    let (node, handle) = (node.to_owned(), name);
    Directory { node, handle }.apply(&mut volume);
    if enforces_size {
        local_path::enforce_size(&mut volume);
    }
    Ok(volume)
}
