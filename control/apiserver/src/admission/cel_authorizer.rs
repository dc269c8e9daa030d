//! The `authorizer` variable in the CEL expressions of policies and webhooks.

use std::fmt;
use std::sync::Arc;

use euston_access::{Action, RequestAttributes, User};
use euston_custom::cel::{Authorizer, Question};

use super::attributes::AdmissionAttributes;
use crate::access::Access;

/// Answers authorization checks for the requesting user.
pub(super) struct CelAuthorizer {
    access: Arc<Access>,
    user: User,
    request: Question,
}

impl fmt::Debug for CelAuthorizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Asker")
            .field("user", &self.user.name)
            .finish_non_exhaustive()
    }
}

impl CelAuthorizer {
    /// An authorizer for the request `ask` and the named object.
    pub(super) fn new(
        access: &Arc<Access>,
        ask: &AdmissionAttributes<'_>,
        (namespace, name): (Option<&str>, &str),
    ) -> Arc<Self> {
        let names = &ask.resource.kind.names;
        Arc::new(CelAuthorizer {
            access: access.clone(),
            user: ask.resource.by.cloned().unwrap_or_else(User::anonymous),
            request: Question {
                group: names.group.clone(),
                resource: names.plural.clone(),
                subresource: ask.subresource.to_owned(),
                namespace: namespace.unwrap_or_default().to_owned(),
                name: name.to_owned(),
                ..Question::default()
            },
        })
    }
}

impl Authorizer for CelAuthorizer {
    fn request(&self) -> Question {
        self.request.clone()
    }

    fn may(&self, question: &Question) -> Result<(), String> {
        let account = question.service_account.as_ref();
        let account = account.map(|(namespace, name)| User::service_account(namespace, name, ""));
        let user = account.as_ref().unwrap_or(&self.user);
        let verb = question.verb.as_str();
        let asked = match &question.path {
            Some(path) => RequestAttributes::Path { verb, path },
            None => RequestAttributes::Resource(Action {
                verb,
                group: &question.group,
                resource: &question.resource,
                subresource: &question.subresource,
                namespace: &question.namespace,
                name: &question.name,
                fields: &question.selectors[0],
                labels: &question.selectors[1],
            }),
        };
        match self.access.may(user, &asked) {
            true => Ok(()),
            false => Err(asked.refusal(user)),
        }
    }
}
