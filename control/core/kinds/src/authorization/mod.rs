//! The API group `authorization.k8s.io`. Its objects are reviews, which are not stored.

mod access_review;
mod rules_review;

use euston_model::kind::Kind;

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind::new(
            access_review::SelfSubjectAccessReviewStrategy,
            "selfsubjectaccessreview",
            false,
        )
        .create_only(),
        Kind::new(
            access_review::SubjectAccessReviewStrategy,
            "subjectaccessreview",
            false,
        )
        .create_only(),
        Kind::new(
            access_review::LocalSubjectAccessReviewStrategy,
            "localsubjectaccessreview",
            true,
        )
        .create_only(),
        Kind::new(
            rules_review::SelfSubjectRulesReviewStrategy,
            "selfsubjectrulesreview",
            false,
        )
        .create_only(),
    ]
}
