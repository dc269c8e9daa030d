//! The API group `apiextensions.k8s.io`.

mod custom_resource_definition;

use euston_model::kind::Kind;
use euston_model::kind::Subresource::Status;

pub use custom_resource_definition::service_reference;

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new(
            custom_resource_definition::CustomResourceDefinitionStrategy,
            "customresourcedefinition",
            false,
        )
        .short(&["crd", "crds"])
        .in_category("api-extensions")
        .update_needs_version()
        .with(&[Status]),
    ]
}
