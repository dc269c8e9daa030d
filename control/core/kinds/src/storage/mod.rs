//! The API group `storage.k8s.io`.

mod csi_driver;
mod csi_node;
mod csi_storage_capacity;
mod storage_class;
mod volume_attachment;
mod volume_attributes_class;

use std::collections::BTreeMap;

use euston_api::field::{ErrorList, Path};
use euston_model::kind::{Kind, Subresource};

pub use storage_class::is_default as is_default_class;

/// The maximum number of parameters in a class.
const PARAMETERS_MAX: usize = 512;
const PARAMETER_BYTES_MAX: usize = 256 << 10;

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    use Subresource::Status;
    vec![
        Kind::new(storage_class::StorageClassStrategy, "storageclass", false)
            .short(&["sc"])
            .return_deleted_object(),
        Kind::new(csi_driver::CsiDriverStrategy, "csidriver", false)
            .return_deleted_object()
            .update_needs_version(),
        Kind::new(csi_node::CsiNodeStrategy, "csinode", false)
            .return_deleted_object()
            .update_needs_version()
            .with(&[Status]),
        Kind::new(
            csi_storage_capacity::CsiStorageCapacityStrategy,
            "csistoragecapacity",
            true,
        )
        .update_needs_version(),
        Kind::new(
            volume_attachment::VolumeAttachmentStrategy,
            "volumeattachment",
            false,
        )
        .return_deleted_object()
        .update_needs_version()
        .with(&[Status]),
        Kind::new(
            volume_attributes_class::VolumeAttributesClassStrategy,
            "volumeattributesclass",
            false,
        )
        .short(&["vac"])
        .return_deleted_object(),
    ]
}

fn validate_parameters(
    parameters: Option<&BTreeMap<String, String>>,
    needed: bool,
    errors: &mut ErrorList,
) {
    let path = Path::new("parameters");
    let count = parameters.map_or(0, BTreeMap::len);
    if count > PARAMETERS_MAX {
        errors.too_long(path, PARAMETERS_MAX);
        return;
    }
    let mut bytes = 0;
    for (key, value) in parameters.into_iter().flatten() {
        if key.is_empty() {
            errors.invalid(path.clone(), key, "field can not be empty.");
        }
        bytes += key.len() + value.len();
    }
    if bytes > PARAMETER_BYTES_MAX {
        errors.too_long(path.clone(), PARAMETER_BYTES_MAX);
    }
    if needed && count == 0 {
        errors.required(path, "must contain at least one key/value pair");
    }
}

/// Adds this group's error for a change to an immutable field.
fn forbid_change<T: PartialEq>(field: &str, new: &T, old: &T, errors: &mut ErrorList) {
    if new != old {
        let rule = format!("updates to {field} are forbidden.");
        errors.forbidden(Path::new(field), rule);
    }
}
