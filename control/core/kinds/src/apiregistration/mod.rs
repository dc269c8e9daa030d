//! The API group `apiregistration.k8s.io`.

mod api_service;

use euston_model::kind::{Kind, Subresource};

pub use api_service::AVAILABLE;

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new(api_service::ApiServiceStrategy, "apiservice", false)
            .in_category("api-extensions")
            .update_needs_version()
            .with(&[Subresource::Status]),
    ]
}
