//! SelfSubjectReview: returns the requesting user.

use euston_access::User;
use euston_api::field::ErrorList;
use euston_model::review::{Reviewer, user_info};
use euston_model::strategy::{Column, NAME, Strategy};
use jiff::Timestamp;
use k8s_openapi::api::authentication::v1::{SelfSubjectReview, SelfSubjectReviewStatus};
use serde_json::Value;

use crate::common::cells;

/// Answers SelfSubjectReviews.
pub struct SelfSubjectReviewStrategy;

impl Strategy for SelfSubjectReviewStrategy {
    type Object = SelfSubjectReview;

    fn validate(&self, _review: &SelfSubjectReview) -> ErrorList {
        ErrorList::new()
    }

    fn review(&self, review: &mut SelfSubjectReview, by: &User, _reviewer: &dyn Reviewer) {
        review.status = Some(SelfSubjectReviewStatus {
            user_info: Some(user_info(by)),
        });
    }

    fn columns(&self) -> &'static [Column] {
        &[NAME]
    }

    fn row(&self, review: &SelfSubjectReview, _now: Timestamp) -> Vec<Value> {
        vec![cells::name(&review.metadata)]
    }
}
