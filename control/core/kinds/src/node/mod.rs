//! The API group `node.k8s.io`.

mod runtime_class;

use euston_model::kind::Kind;

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new(runtime_class::RuntimeClassStrategy, "runtimeclass", false)
            .update_needs_version(),
    ]
}
