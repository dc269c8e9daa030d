//! The API group `resource.k8s.io`: devices and claims on them. The objects are stored and
//! validated, and their CEL expressions are not compiled.

mod device_class;
mod device_taint_rule;
mod devices;
mod resource_claim;
mod resource_claim_template;
mod resource_slice;

use euston_model::kind::{Kind, Subresource};

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    use Subresource::Status;
    vec![
        Kind::new(device_class::DeviceClassStrategy, "deviceclass", false).return_deleted_object(),
        Kind::new(resource_claim::ResourceClaimStrategy, "resourceclaim", true)
            .return_deleted_object()
            .with(&[Status]),
        Kind::new(
            resource_claim_template::ResourceClaimTemplateStrategy,
            "resourceclaimtemplate",
            true,
        )
        .return_deleted_object(),
        Kind::new(
            resource_slice::ResourceSliceStrategy,
            "resourceslice",
            false,
        )
        .return_deleted_object(),
        Kind::new(
            device_taint_rule::DeviceTaintRuleStrategy,
            "devicetaintrule",
            false,
        )
        .return_deleted_object()
        .with(&[Status]),
    ]
}
