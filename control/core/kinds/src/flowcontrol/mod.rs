//! The API group `flowcontrol.apiserver.k8s.io`. The API server's `fairness` module enforces its objects.

mod flow_schema;
mod priority_level;

use euston_model::kind::{Kind, Subresource};

/// The name of the level whose requests are never limited.
const EXEMPT: &str = "exempt";

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new(flow_schema::FlowSchemaStrategy, "flowschema", false)
            .with(&[Subresource::Status]),
        Kind::new(
            priority_level::PriorityLevelStrategy,
            "prioritylevelconfiguration",
            false,
        )
        .with(&[Subresource::Status]),
    ]
}
