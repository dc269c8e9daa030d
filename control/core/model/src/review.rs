//! The authentication and authorization queries behind TokenReview, SubjectAccessReview and their relatives.

use std::sync::Arc;

use euston_access::{RequestAttributes, User};
use k8s_openapi::api::authentication::v1::UserInfo;
use k8s_openapi::api::rbac::v1::PolicyRule;

/// Read access to the API server's authenticator and authorizer.
pub trait Reviewer {
    /// Whether `user` may make `request`.
    fn decide(&self, user: &User, request: &RequestAttributes<'_>) -> Decision;

    /// Every RBAC rule that applies to `user` in `namespace`.
    fn rules_of(&self, user: &User, namespace: &str) -> Vec<PolicyRule>;

    /// The user of a bearer token, and those of `audiences` that it is valid for. The default audience is the API
    /// server's.
    ///
    /// # Errors
    /// The reason why the token is invalid.
    fn authenticate_token(
        &self,
        token: &str,
        audiences: Option<&[String]>,
    ) -> Result<(Arc<User>, Vec<String>), String>;
}

/// The result of authorization.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// False if no rule allows the request. There are no deny rules.
    pub allowed: bool,
    /// The binding that allows the request, or why none does. May be empty.
    pub reason: String,
}

fn given<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

/// A user in the form of the authentication API.
pub fn user_info(user: &User) -> UserInfo {
    UserInfo {
        username: given(user.name.clone()),
        uid: given(user.uid.clone()),
        groups: given(user.groups.clone()),
        extra: given(user.extra.clone()),
    }
}
