//! The API group `discovery.k8s.io`.

pub(crate) mod endpoint_slice;

use euston_model::kind::Kind;

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![Kind::new(
        endpoint_slice::EndpointSliceStrategy,
        "endpointslice",
        true,
    )]
}
