//! What a handler knows of its request.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use euston_access::{RequestAttributes, User};
use euston_model::error::{ApiError, Result};
use euston_model::review::Reviewer;
use http::StatusCode;
use http::request::Parts;

use super::outcome::Outcome;
use super::route::{Object, Right};
use crate::access::Access;
use crate::audit::Record;

/// The extractor for the user and the object of a request. It replaces axum's `Path`.
///
/// The request's last audit event is written when the response has ended and all clones are dropped.
#[derive(Clone)]
pub struct Caller(pub(super) Arc<Context>);

pub(super) struct Context {
    pub(super) user: Arc<User>,
    pub(super) object: Object,
    pub(super) access: Arc<Access>,
    /// `None` if the request is not audited.
    pub(super) outcome: Option<Arc<Outcome>>,
}

impl Caller {
    /// The user, after impersonation.
    pub fn user(&self) -> &User {
        &self.0.user
    }

    /// The path parameter `{namespace}`, decoded but not validated.
    pub fn namespace(&self) -> &str {
        &self.0.object.namespace
    }

    /// The path parameter `{name}`, decoded but not validated.
    pub fn name(&self) -> &str {
        &self.0.object.name
    }

    /// Requires a right in addition to the route's. An empty `namespace` or `name` means all.
    ///
    /// # Errors
    /// 403, which the audit event then shows.
    pub fn require(&self, right: Right, namespace: &str, name: &str) -> Result<()> {
        let (access, action) = (&self.0.access, right.on(namespace, name));
        let asked = RequestAttributes::Resource(action);
        if let Some(record) = self.record() {
            record.annotate(Record::REASON, access.decide(self.user(), &asked).reason);
        }
        if access.may(self.user(), &asked) {
            return Ok(());
        }
        let mut why = format!(
            "this requires the right to {} {}",
            action.verb, action.resource
        );
        if !action.subresource.is_empty() {
            why = format!("{why}/{}", action.subresource);
        }
        if !namespace.is_empty() {
            why = format!("{why} in the namespace {namespace:?}");
        }
        let error = forbidden(why);
        if let Some(record) = self.record() {
            record.set_error(&error);
        }
        Err(error)
    }

    /// Records the result of an operation whose status code does not show it. Without this call, the operation has failed
    /// if its response is incomplete.
    pub fn report(&self, succeeded: bool) {
        if let Some(outcome) = &self.0.outcome {
            outcome.report(succeeded);
        }
    }

    /// Names the object in the audit event, for a route whose path does not.
    pub fn audit_object(&self, name: &str) {
        if let Some(record) = self.record() {
            record.annotate_object(name);
        }
    }

    /// The value for the header `Audit-Id` of a forwarded request, which links the events of both servers.
    pub fn audit_id(&self) -> Option<String> {
        self.record().map(Record::id)
    }

    fn record(&self) -> Option<&Record> {
        self.0.outcome.as_ref().map(|outcome| &*outcome.record)
    }
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = (StatusCode, &'static str);

    async fn from_request_parts(
        parts: &mut Parts,
        _: &S,
    ) -> std::result::Result<Self, Self::Rejection> {
        let unmounted = (
            StatusCode::INTERNAL_SERVER_ERROR,
            "the route is not mounted",
        );
        parts.extensions.get().cloned().ok_or(unmounted)
    }
}

/// 403 with exactly this message.
pub(super) fn forbidden(message: String) -> ApiError {
    ApiError {
        message,
        ..ApiError::forbidden_path("")
    }
}
