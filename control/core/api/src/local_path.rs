//! The life cycle of a PersistentVolume that is a directory of a node: creation, transfers, and retained copies.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm,
    ObjectReference, PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec,
    VolumeNodeAffinity,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::labels::HOSTNAME;
use crate::volumes::{LOCAL_PATH, LOCAL_PATH_NODE, annotation, local_path_node};

/// Annotation on a volume: [`NEW`] or [`CREATED`]. Volumes of release 0.1.0 lack it.
pub const STATE: &str = "local-path.euston.dev/state";
/// The node creates the directory when a pod mounts the volume.
pub const NEW: &str = "new";
/// The directory has existed. If it is missing, data has been lost.
pub const CREATED: &str = "created";
/// Annotation on a volume, a [`Transfer`]: pods cannot mount it, and its location is mutable.
pub const TRANSFER: &str = "local-path.euston.dev/transfer";
/// Annotation on a claim: `"false"` excludes its data from backups.
pub const BACKUP: &str = "euston.dev/backup";

/// Parameter of a StorageClass, and attribute of its volumes: with `"true"`, writes beyond a volume's capacity fail.
pub const ENFORCE_SIZE: &str = "enforceSize";
/// The `claimRef.uid` of a retained copy. It matches no claim, so the copy stays `Released`.
const NO_CLAIM: &str = "unknown";
const NAME_BYTES_MAX: usize = 253;

/// A lock on a volume whose data is being imported or moved.
///
/// The expiry only permits another party to remove the annotation. Both sides write with a `resourceVersion`, so safety
/// does not depend on clocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// Identifies the operation.
    pub id: String,
    /// Renewed while the operation runs.
    pub expires: Timestamp,
}

impl Transfer {
    /// The volume's lock. A malformed one has expired.
    pub fn of(volume: &PersistentVolume) -> Option<Self> {
        let text = annotation(&volume.metadata, TRANSFER)?;
        let (id, expires) = text.split_once(' ').unwrap_or((text, ""));
        Some(Self {
            id: id.to_owned(),
            expires: expires.parse().unwrap_or(Timestamp::MIN),
        })
    }

    /// Puts this lock on the volume.
    pub fn apply(&self, volume: &mut PersistentVolume) {
        let value = format!("{} {:.0}", self.id, self.expires);
        annotate(volume, TRANSFER, value);
    }
}

/// Records that the volume's directory must exist.
pub fn set_created(volume: &mut PersistentVolume) {
    annotate(volume, STATE, CREATED.to_owned());
}

fn annotate(volume: &mut PersistentVolume, key: &str, value: String) {
    let annotations = volume.metadata.annotations.get_or_insert_default();
    annotations.insert(key.to_owned(), value);
}

/// Whether writes beyond the volume's capacity fail.
pub fn is_size_enforced(volume: &PersistentVolume) -> bool {
    let csi = volume.spec.as_ref().and_then(|spec| spec.csi.as_ref());
    let value = csi.and_then(|csi| csi.volume_attributes.as_ref()?.get(ENFORCE_SIZE));
    value.is_some_and(|value| value == "true")
}

/// Sets [`ENFORCE_SIZE`] on a volume that has its [`Directory`].
pub fn enforce_size(volume: &mut PersistentVolume) {
    if let Some(csi) = volume.spec.as_mut().and_then(|spec| spec.csi.as_mut()) {
        let attributes = csi.volume_attributes.get_or_insert_default();
        attributes.insert(ENFORCE_SIZE.to_owned(), "true".to_owned());
    }
}

/// Whether backups leave out the claim's data.
pub fn is_excluded_from_backups(claim: &PersistentVolumeClaim) -> bool {
    annotation(&claim.metadata, BACKUP) == Some("false")
}

/// Whether the claim is that of a pod's ephemeral volume.
pub fn is_ephemeral(claim: &PersistentVolumeClaim) -> bool {
    let mut owners = claim.metadata.owner_references.iter().flatten();
    owners.any(|owner| owner.kind == "Pod")
}

/// Where a volume's data is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    /// The node's name.
    pub node: String,
    /// The directory's name on that node.
    pub handle: String,
}

impl Directory {
    /// `None` for a volume of another driver.
    pub fn of(volume: &PersistentVolume) -> Option<Self> {
        Some(Self {
            node: local_path_node(volume)?.to_owned(),
            handle: volume.spec.as_ref()?.csi.as_ref()?.volume_handle.clone(),
        })
    }

    /// Points the volume to this directory: its source, its node affinity, and the label by which the node selects it.
    pub fn apply(&self, volume: &mut PersistentVolume) {
        let labels = volume.metadata.labels.get_or_insert_default();
        labels.insert(HOSTNAME.to_owned(), self.node.clone());
        let spec = volume.spec.get_or_insert_default();
        let csi = spec.csi.get_or_insert_with(|| CSIPersistentVolumeSource {
            driver: LOCAL_PATH.to_owned(),
            ..CSIPersistentVolumeSource::default()
        });
        csi.volume_handle.clone_from(&self.handle);
        let attributes = csi.volume_attributes.get_or_insert_default();
        attributes.insert(LOCAL_PATH_NODE.to_owned(), self.node.clone());
        let term = NodeSelectorTerm {
            match_expressions: Some(vec![NodeSelectorRequirement {
                key: HOSTNAME.to_owned(),
                operator: "In".to_owned(),
                values: Some(vec![self.node.clone()]),
            }]),
            match_fields: None,
        };
        spec.node_affinity = Some(VolumeNodeAffinity {
            required: Some(NodeSelector {
                node_selector_terms: vec![term],
            }),
        });
    }
}

/// A `Released` volume that keeps the directory of `volume` visible, and its machine alive, after `volume` has moved or
/// was lost from the store. Its name depends only on the directory. `None` for a volume of another driver.
pub fn retained_copy(volume: &PersistentVolume) -> Option<PersistentVolume> {
    let (directory, spec) = (Directory::of(volume)?, volume.spec.as_ref()?);
    let claim = spec.claim_ref.clone().unwrap_or_default();
    let stem = directory.handle.to_ascii_lowercase();
    let stem = stem.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let room = NAME_BYTES_MAX.saturating_sub(directory.node.len() + 1);
    let stem: String = stem.trim_start_matches('-').chars().take(room).collect();
    let mut copy = PersistentVolume {
        metadata: ObjectMeta {
            name: Some(format!("{stem}-{}", directory.node)),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeSpec {
            access_modes: spec.access_modes.clone(),
            capacity: spec.capacity.clone(),
            claim_ref: Some(ObjectReference {
                namespace: claim.namespace.or_else(|| Some("default".to_owned())),
                name: claim.name.or_else(|| Some(NO_CLAIM.to_owned())),
                uid: Some(NO_CLAIM.to_owned()),
                ..ObjectReference::default()
            }),
            persistent_volume_reclaim_policy: Some("Retain".to_owned()),
            storage_class_name: spec.storage_class_name.clone(),
            volume_mode: Some("Filesystem".to_owned()),
            ..PersistentVolumeSpec::default()
        }),
        status: None,
    };
    directory.apply(&mut copy);
    if is_size_enforced(volume) {
        enforce_size(&mut copy);
    }
    set_created(&mut copy);
    Some(copy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn volume(handle: &str) -> PersistentVolume {
        let mut volume = serde_json::from_value(json!({"metadata": {"name": "pv"}, "spec": {
            "persistentVolumeReclaimPolicy": "Delete",
            "claimRef": {"namespace": "shop", "name": "data", "uid": "u1"},
        }}))
        .unwrap();
        let (node, handle) = ("w1".to_owned(), handle.to_owned());
        Directory { node, handle }.apply(&mut volume);
        volume
    }

    #[test]
    fn a_retained_copy_has_the_directory_and_no_claim() {
        let original = volume("pvc-1");
        let copy = retained_copy(&original).unwrap();
        assert_eq!(Directory::of(&copy), Directory::of(&original));
        assert_eq!(retained_copy(&copy).as_ref(), Some(&copy));
        let copy = json!(copy);
        assert_eq!(copy["metadata"]["name"], "pvc-1-w1");
        assert_eq!(copy["spec"]["persistentVolumeReclaimPolicy"], "Retain");
        assert_eq!(
            copy["spec"]["claimRef"],
            json!({"namespace": "shop", "name": "data", "uid": "unknown"})
        );
        for handle in ["_My Data", &"é".repeat(127), &"x".repeat(255)] {
            let name = retained_copy(&volume(&format!("{handle}a"))).unwrap();
            let name = name.metadata.name.unwrap();
            assert!(crate::names::dns1123_subdomain(&name).is_empty(), "{name}");
        }
    }

    #[test]
    fn a_lock_is_read_as_written_and_a_malformed_one_has_expired() {
        let mut volume = volume("pvc-1");
        assert_eq!(Transfer::of(&volume), None);
        let lock = Transfer {
            id: "a".to_owned(),
            expires: "2026-01-01T00:00:00Z".parse().unwrap(),
        };
        lock.apply(&mut volume);
        assert_eq!(Transfer::of(&volume), Some(lock));
        annotate(&mut volume, TRANSFER, "yes".to_owned());
        assert_eq!(Transfer::of(&volume).unwrap().expires, Timestamp::MIN);
    }
}
