//! Short notations for users and requests in unit tests.

use euston_access::{Action, RequestAttributes, User};

/// `NAME GROUP...`
pub fn user(text: &str) -> User {
    let mut words = text.split(' ').map(str::to_owned);
    User::known(words.next().unwrap(), words)
}

/// `VERB /PATH`, or `VERB RESOURCE[.GROUP][/SUBRESOURCE] [NAMESPACE [NAME]]`.
pub fn asked(text: &str) -> RequestAttributes<'_> {
    let mut words = text.split(' ');
    let mut next = || words.next().unwrap_or_default();
    let (verb, path) = (next(), next());
    if path.starts_with('/') {
        return RequestAttributes::Path { verb, path };
    }
    let (resource, subresource) = path.split_once('/').unwrap_or((path, ""));
    let (resource, group) = resource.split_once('.').unwrap_or((resource, ""));
    RequestAttributes::Resource(Action {
        verb,
        group,
        resource,
        subresource,
        namespace: next(),
        name: next(),
        ..Action::default()
    })
}
