//! The API group `coordination.k8s.io`.

mod lease;

use euston_model::kind::Kind;

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new(lease::LeaseStrategy, "lease", true)
            .create_on_update()
            .update_needs_version(),
    ]
}
