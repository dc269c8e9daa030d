//! The API group `scheduling.k8s.io`.

mod priority_class;

use euston_model::kind::Kind;

pub use priority_class::{PREEMPT, SYSTEM};

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new(
            priority_class::PriorityClassStrategy,
            "priorityclass",
            false,
        )
        .short(&["pc"]),
    ]
}
