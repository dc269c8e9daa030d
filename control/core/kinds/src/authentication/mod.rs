//! The API group `authentication.k8s.io`. Its objects are reviews, which are not stored.

mod self_subject_review;
mod token_review;

use euston_model::kind::Kind;

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new(token_review::TokenReviewStrategy, "tokenreview", false).create_only(),
        Kind::new(
            self_subject_review::SelfSubjectReviewStrategy,
            "selfsubjectreview",
            false,
        )
        .create_only(),
    ]
}
