//! Volumes: what a pod's containers mount.

use std::collections::BTreeMap;

use euston_api::field::{ErrorList, Path};
use euston_api::quantity::Quantity;
use euston_api::{metadata, names};
use k8s_openapi::api::core::v1::{
    DownwardAPIVolumeFile, HostPathVolumeSource, KeyToPath, NFSVolumeSource, PodSpec, Volume,
};

use super::containers::PULL_POLICIES;
use super::env::{FILE_FIELDS, validate_field, validate_resource};
use super::projected::validate_projected;
use super::{none_or_one_of, required_name};
use crate::core::volumes::validate_claim_spec;

const HOST_PATH_TYPES: [&str; 8] = [
    "",
    "BlockDevice",
    "CharDevice",
    "Directory",
    "DirectoryOrCreate",
    "File",
    "FileOrCreate",
    "Socket",
];

const CACHING_MODES: [&str; 3] = ["None", "ReadOnly", "ReadWrite"];
const AZURE_DISKS: [&str; 3] = ["Dedicated", "Managed", "Shared"];

/// A pod's volumes by name.
pub(super) struct Volumes<'a>(BTreeMap<&'a str, &'a Volume>);

impl Volumes<'_> {
    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Whether the volume is backed by a PersistentVolumeClaim.
    pub(super) fn is_claim(&self, name: &str) -> bool {
        let is = |v: &&Volume| v.persistent_volume_claim.is_some() || v.ephemeral.is_some();
        self.0.get(name).is_some_and(is)
    }

    pub(super) fn is_empty_dir(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|v| v.empty_dir.is_some())
    }
}

pub(super) fn validate_volumes<'a>(
    spec: &'a PodSpec,
    path: &Path,
    errors: &mut ErrorList,
) -> Volumes<'a> {
    let mut volumes = BTreeMap::new();
    for (index, volume) in spec.volumes.iter().flatten().enumerate() {
        let path = path.index(index);
        validate_source(volume, &path, errors);
        let before = errors.len();
        required_name(
            &volume.name,
            names::dns1123_label,
            path.child("name"),
            errors,
        );
        if errors.len() == before && volumes.insert(volume.name.as_str(), volume).is_some() {
            errors.duplicate(path.child("name"), &volume.name);
        }
    }
    Volumes(volumes)
}

/// The names of the sources that are set in a volume. Wasm nodes support only the first few, but
/// the API accepts the others too.
fn sources(volume: &Volume) -> Vec<&'static str> {
    let all = [
        ("emptyDir", volume.empty_dir.is_some()),
        ("hostPath", volume.host_path.is_some()),
        ("secret", volume.secret.is_some()),
        ("configMap", volume.config_map.is_some()),
        ("downwardAPI", volume.downward_api.is_some()),
        ("projected", volume.projected.is_some()),
        (
            "persistentVolumeClaim",
            volume.persistent_volume_claim.is_some(),
        ),
        ("ephemeral", volume.ephemeral.is_some()),
        ("image", volume.image.is_some()),
        ("csi", volume.csi.is_some()),
        ("nfs", volume.nfs.is_some()),
        (
            "awsElasticBlockStore",
            volume.aws_elastic_block_store.is_some(),
        ),
        ("azureDisk", volume.azure_disk.is_some()),
        ("azureFile", volume.azure_file.is_some()),
        ("cephfs", volume.cephfs.is_some()),
        ("cinder", volume.cinder.is_some()),
        ("fc", volume.fc.is_some()),
        ("flexVolume", volume.flex_volume.is_some()),
        ("flocker", volume.flocker.is_some()),
        ("gcePersistentDisk", volume.gce_persistent_disk.is_some()),
        ("gitRepo", volume.git_repo.is_some()),
        ("glusterfs", volume.glusterfs.is_some()),
        ("iscsi", volume.iscsi.is_some()),
        (
            "photonPersistentDisk",
            volume.photon_persistent_disk.is_some(),
        ),
        ("portworxVolume", volume.portworx_volume.is_some()),
        ("quobyte", volume.quobyte.is_some()),
        ("rbd", volume.rbd.is_some()),
        ("scaleIO", volume.scale_io.is_some()),
        ("storageos", volume.storageos.is_some()),
        ("vsphereVolume", volume.vsphere_volume.is_some()),
    ];
    all.into_iter()
        .filter(|(_, set)| *set)
        .map(|(name, _)| name)
        .collect()
}

fn validate_source(volume: &Volume, path: &Path, errors: &mut ErrorList) {
    let sources = sources(volume);
    match sources.as_slice() {
        [] => errors.required(path.clone(), "must specify a volume type"),
        [_, others @ ..] => {
            for other in others {
                errors.forbidden(path.child(other), "may not specify more than 1 volume type");
            }
        }
    }
    validate_plain(volume, path, errors);
    validate_files(volume, path, errors);
    if let Some(projected) = &volume.projected {
        validate_projected(projected, &path.child("projected"), errors);
    }
}

fn validate_plain(volume: &Volume, path: &Path, errors: &mut ErrorList) {
    if let Some(empty) = &volume.empty_dir
        && let Some(limit) = &empty.size_limit
        && !Quantity::from_api(limit).is_ok_and(|limit| !limit.is_negative())
    {
        errors.forbidden(
            path.child("emptyDir").child("sizeLimit"),
            "SizeLimit field must be a valid resource quantity",
        );
    }
    if let Some(host) = &volume.host_path {
        validate_host_path(host, &path.child("hostPath"), errors);
    }
    if let Some(claim) = &volume.persistent_volume_claim
        && claim.claim_name.is_empty()
    {
        errors.required(path.child("persistentVolumeClaim").child("claimName"), "");
    }
    if let Some(ephemeral) = &volume.ephemeral {
        let path = path.child("ephemeral").child("volumeClaimTemplate");
        match &ephemeral.volume_claim_template {
            Some(claim) => {
                if let Some(meta) = &claim.metadata {
                    let path = path.child("metadata");
                    let annotations = meta.annotations.as_ref();
                    metadata::validate_labels(meta.labels.as_ref(), &path.child("labels"), errors);
                    metadata::validate_annotations(annotations, &path.child("annotations"), errors);
                }
                validate_claim_spec(&claim.spec, &path.child("spec"), errors);
            }
            None => errors.required(path, ""),
        }
    }
    if let Some(nfs) = &volume.nfs {
        validate_nfs(nfs, &path.child("nfs"), errors);
    }
    if let Some(csi) = &volume.csi
        && csi.driver.is_empty()
    {
        errors.required(path.child("csi").child("driver"), "");
    }
    if let Some(image) = &volume.image {
        let path = path.child("image");
        if image.reference.as_deref().is_none_or(str::is_empty) {
            errors.required(path.child("reference"), "");
        }
        let policy = image.pull_policy.as_deref();
        none_or_one_of(policy, &PULL_POLICIES, path.child("pullPolicy"), errors);
    }
    if let Some(disk) = &volume.azure_disk {
        let path = path.child("azureDisk");
        for (field, value, known) in [
            ("cachingMode", &disk.caching_mode, CACHING_MODES),
            ("kind", &disk.kind, AZURE_DISKS),
        ] {
            none_or_one_of(value.as_deref(), &known, path.child(field), errors);
        }
    }
}

/// Validates a `hostPath` volume.
pub(crate) fn validate_host_path(host: &HostPathVolumeSource, path: &Path, errors: &mut ErrorList) {
    if host.path.is_empty() {
        errors.required(path.child("path"), "");
    } else if host.path.split('/').any(|part| part == "..") {
        errors.invalid(path.child("path"), &host.path, "must not contain '..'");
    }
    let kind = host.type_.as_deref().unwrap_or_default();
    if !HOST_PATH_TYPES.contains(&kind) {
        errors.not_supported(path.child("type"), kind, &HOST_PATH_TYPES);
    }
}

/// Validates an NFS volume.
pub(crate) fn validate_nfs(nfs: &NFSVolumeSource, path: &Path, errors: &mut ErrorList) {
    if nfs.server.is_empty() {
        errors.required(path.child("server"), "");
    }
    if nfs.path.is_empty() {
        errors.required(path.child("path"), "");
    } else if !nfs.path.starts_with('/') {
        errors.invalid(path.child("path"), &nfs.path, "must be an absolute path");
    }
}

/// Volumes whose files come from the API.
fn validate_files(volume: &Volume, path: &Path, errors: &mut ErrorList) {
    if let Some(secret) = &volume.secret {
        let path = path.child("secret");
        if secret.secret_name.as_deref().is_none_or(str::is_empty) {
            errors.required(path.child("secretName"), "");
        }
        validate_mode(secret.default_mode, &path.child("defaultMode"), errors);
        validate_items(secret.items.as_deref(), &path.child("items"), errors);
    }
    if let Some(map) = &volume.config_map {
        let path = path.child("configMap");
        if map.name.is_empty() {
            errors.required(path.child("name"), "");
        }
        validate_mode(map.default_mode, &path.child("defaultMode"), errors);
        validate_items(map.items.as_deref(), &path.child("items"), errors);
    }
    if let Some(downward) = &volume.downward_api {
        let path = path.child("downwardAPI");
        validate_mode(downward.default_mode, &path.child("defaultMode"), errors);
        for (index, file) in downward.items.iter().flatten().enumerate() {
            validate_downward_file(file, &path.child("items").index(index), errors);
        }
    }
}

pub(super) fn validate_items(items: Option<&[KeyToPath]>, path: &Path, errors: &mut ErrorList) {
    for (index, item) in items.into_iter().flatten().enumerate() {
        let path = path.index(index);
        if item.key.is_empty() {
            errors.required(path.child("key"), "");
        }
        validate_file_path(&item.path, &path.child("path"), errors);
        validate_mode(item.mode, &path.child("mode"), errors);
    }
}

pub(super) fn validate_downward_file(
    file: &DownwardAPIVolumeFile,
    path: &Path,
    errors: &mut ErrorList,
) {
    validate_file_path(&file.path, &path.child("path"), errors);
    match (&file.field_ref, &file.resource_field_ref) {
        (Some(_), Some(_)) => errors.invalid(
            path.clone(),
            "resource",
            "fieldRef and resourceFieldRef can not be specified simultaneously",
        ),
        (Some(field), None) => {
            validate_field(field, &FILE_FIELDS, &path.child("fieldRef"), errors);
        }
        (None, Some(resource)) => {
            validate_resource(resource, true, &path.child("resourceFieldRef"), errors);
        }
        (None, None) => errors.required(
            path.clone(),
            "one of fieldRef and resourceFieldRef is required",
        ),
    }
    validate_mode(file.mode, &path.child("mode"), errors);
}

pub(super) fn validate_mode(mode: Option<i32>, path: &Path, errors: &mut ErrorList) {
    if let Some(mode) = mode
        && !(0..=0o777).contains(&mode)
    {
        let rule = "must be a number between 0 and 0777 (octal), both inclusive";
        errors.invalid(path.clone(), mode, rule);
    }
}

/// Validates a file's path in a volume. It must be relative, stay inside the volume and avoid the
/// node's own files.
pub(super) fn validate_file_path(file: &str, path: &Path, errors: &mut ErrorList) {
    if file.is_empty() {
        return errors.required(path.clone(), "");
    }
    validate_inner_path(file, path, errors);
    // The node uses names that start with `..` for the versions of a volume.
    if file.starts_with("..") && !file.starts_with("../") {
        errors.invalid(path.clone(), file, "must not start with '..'");
    }
}

/// Validates a relative path without `..`.
pub(super) fn validate_inner_path(inner: &str, path: &Path, errors: &mut ErrorList) {
    if inner.starts_with('/') {
        errors.invalid(path.clone(), inner, "must be a relative path");
    }
    if inner.split('/').any(|part| part == "..") {
        errors.invalid(path.clone(), inner, "must not contain '..'");
    }
}
