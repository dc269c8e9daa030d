//! The static types of the variables that policies and webhooks get besides the untyped object.
//! Follows `BuildRequestType` and `BuildNamespaceType` of
//! `k8s.io/apiserver/pkg/admission/plugin/cel`.

/// A field's name and type.
pub(super) type Field = (&'static str, Fact);

/// The type of a built-in variable or field.
#[derive(Clone, Copy)]
pub(super) enum Fact {
    Any,
    Bool,
    Text,
    Fields(&'static [Field]),
}

use Fact::{Any, Bool, Fields, Text};

/// The metadata that a rule can access in a resource.
pub(super) const METADATA: Fact = Fields(&[("name", Text), ("generateName", Text)]);

const KIND: Fact = Fields(&[("group", Text), ("version", Text), ("kind", Text)]);
const RESOURCE: Fact = Fields(&[("group", Text), ("version", Text), ("resource", Text)]);
const REQUEST: Fact = Fields(&[
    ("kind", KIND),
    ("resource", RESOURCE),
    ("subResource", Text),
    ("requestKind", KIND),
    ("requestResource", RESOURCE),
    ("requestSubResource", Text),
    ("name", Text),
    ("namespace", Text),
    ("operation", Text),
    ("userInfo", USER),
    ("dryRun", Bool),
    ("options", Any),
]);
const USER: Fact = Fields(&[
    ("username", Text),
    ("uid", Text),
    ("groups", Any),
    ("extra", Any),
]);
const NAMESPACE: Fact = Fields(&[
    ("metadata", Any),
    ("spec", Fields(&[("finalizers", Any)])),
    ("status", Fields(&[("phase", Text)])),
]);

/// The type of the variable with this name.
pub(super) fn named(name: &str) -> Fact {
    match name {
        "request" => REQUEST,
        "namespaceObject" => NAMESPACE,
        _ => Any,
    }
}
