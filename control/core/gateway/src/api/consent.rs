//! A Service of another namespace authenticates requests only with that namespace's consent.

use super::Objects;
use crate::model::{Kind, ServicePort};
use crate::policy::{Policy, possible_service_of_url};

fn auth_service(policy: &Policy, namespace: &str) -> Option<ServicePort> {
    possible_service_of_url(&policy.external_auth.as_ref()?.url, namespace)
}

fn is_granted((kind, namespace): (Kind, &str), to: &ServicePort, objects: &dyn Objects) -> bool {
    let grants = objects.grants(&to.namespace);
    grants
        .iter()
        .any(|grant| grant.allows((kind.name(), namespace), ("Service", &to.name)))
}

/// The Service of another namespace that the URL of an object's authentication may name, unless a ReferenceGrant allows it.
pub(crate) fn ungranted_auth_service(
    from: (Kind, &str),
    policy: &Policy,
    objects: &dyn Objects,
) -> Option<ServicePort> {
    auth_service(policy, from.1)
        .filter(|to| *to.namespace != *from.1 && !is_granted(from, to, objects))
}

/// See [`Options::is_auth_confined`](crate::model::Options::is_auth_confined).
pub(crate) fn is_auth_confined(from: (Kind, &str), policy: &Policy, objects: &dyn Objects) -> bool {
    policy.external_auth.is_some()
        && objects.is_isolated()
        && !auth_service(policy, from.1).is_some_and(|to| is_granted(from, &to, objects))
}
