//! The API group `policy`.

mod budget;

use euston_model::kind::Kind;
use euston_model::kind::Subresource::Status;

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new(budget::BudgetStrategy, "poddisruptionbudget", true)
            .short(&["pdb"])
            .update_needs_version()
            .with(&[Status]),
    ]
}
