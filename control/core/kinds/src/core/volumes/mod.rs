//! PersistentVolume and PersistentVolumeClaim.

mod persistent_volume;
mod persistent_volume_claim;

use euston_api::field::{ErrorList, Path};
use euston_api::names;
use euston_model::kind::Kind;
use euston_model::kind::Subresource::Status;

use crate::common::pod_spec;

pub use persistent_volume_claim::{class_of, names_a_class, validate_spec as validate_claim_spec};

const BLOCK: &str = "Block";
const FILESYSTEM: &str = "Filesystem";
const VOLUME_MODES: [&str; 2] = [BLOCK, FILESYSTEM];
const ONE_POD: &str = "ReadWriteOncePod";
/// How a volume may be mounted, and how tables write it.
const ACCESS_MODES: [(&str, &str); 4] = [
    ("ReadOnlyMany", "ROX"),
    ("ReadWriteMany", "RWX"),
    ("ReadWriteOnce", "RWO"),
    (ONE_POD, "RWOP"),
];
const DRIVER_NAME_BYTES_MAX: usize = 63;

pub(super) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new(
            persistent_volume::PersistentVolumeStrategy,
            "persistentvolume",
            false,
        )
        .short(&["pv"])
        .return_deleted_object()
        .with(&[Status]),
        Kind::new(
            persistent_volume_claim::PersistentVolumeClaimStrategy,
            "persistentvolumeclaim",
            true,
        )
        .short(&["pvc"])
        .return_deleted_object()
        .with(&[Status]),
    ]
}

/// The modes as tables write them: `RWO,ROX`, each once, in Kubernetes' order.
fn shown_access_modes(modes: Option<&[String]>) -> String {
    let modes = modes.unwrap_or_default();
    ["RWO", "ROX", "RWX", "RWOP"]
        .into_iter()
        .filter(|short| {
            let long = ACCESS_MODES.iter().find(|(_, s)| s == short);
            long.is_some_and(|(long, _)| modes.iter().any(|m| m == long))
        })
        .collect::<Vec<_>>()
        .join(",")
}

fn validate_access_modes(modes: &[String], path: &Path, errors: &mut ErrorList) {
    let known = ACCESS_MODES.map(|(mode, _)| mode);
    for mode in modes {
        if !known.contains(&mode.as_str()) {
            errors.not_supported(path.clone(), mode, &known);
        }
    }
    let exclusive = modes.iter().any(|m| m == ONE_POD);
    if exclusive && modes.iter().any(|m| m != ONE_POD) {
        let rule = "may not use ReadWriteOncePod with other access modes";
        errors.forbidden(path.clone(), rule);
    }
}

fn validate_volume_mode(mode: Option<&str>, path: &Path, errors: &mut ErrorList) {
    if let Some(mode) = mode
        && !VOLUME_MODES.contains(&mode)
    {
        errors.not_supported(path.child("volumeMode"), mode, &VOLUME_MODES);
    }
}

/// Validates a storage size, which must be positive.
fn validate_size(
    amount: &k8s_openapi::apimachinery::pkg::api::resource::Quantity,
    path: &Path,
    errors: &mut ErrorList,
) {
    let parsed = pod_spec::validate_amount("storage", amount, path, errors);
    if parsed.is_some_and(|q| q.is_negative() || q.is_zero()) {
        errors.invalid(path.clone(), amount, "must be greater than zero");
    }
}

/// Validates a CSI driver name, which is a domain name.
pub(crate) fn validate_driver_name(name: &str, path: &Path, errors: &mut ErrorList) {
    if name.is_empty() {
        errors.required(path.clone(), "");
    }
    if name.len() > DRIVER_NAME_BYTES_MAX {
        errors.too_long(path.clone(), DRIVER_NAME_BYTES_MAX);
    }
    let problems = names::dns1123_subdomain(&name.to_ascii_lowercase());
    errors.invalid_each(path, name, problems);
}
