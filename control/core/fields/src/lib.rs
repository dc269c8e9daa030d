//! Field ownership: the logic of Kubernetes' server-side apply and `metadata.managedFields`
//! (<https://kubernetes.io/docs/reference/using-api/server-side-apply/>).
//!
//! Everything here is a pure function of JSON and a schema, independent of HTTP, the store and
//! kinds. The rules are those of `sigs.k8s.io/structured-merge-diff` and
//! `k8s.io/apimachinery/pkg/util/managedfields`.
//!
//! - `tree.rs`: JSON that borrows from its source text.
//! - `element.rs`, `set.rs`: a path element, and a set of paths (`fieldsV1`).
//! - `schema.rs`: the trait for type information. [`OpenApi`] implements it for custom resources,
//!   and built-in types have their own implementation.
//! - `owned.rs`: the fields that a configuration names.
//! - `compare.rs`: the fields that a write changed and removed.
//! - `merge.rs`, `remove.rs`: merging a configuration into an object, and removing abandoned
//!   fields.
//! - `managed.rs`: the entries of `metadata.managedFields`, and how an update changes them.
//! - `initial_fields.rs`: the entries of a new object.
//! - `apply.rs`, `conflict.rs`: the apply operation and its conflicts.

mod apply;
mod compare;
mod compat;
mod conflict;
mod element;
mod initial_fields;
#[doc(hidden)]
pub mod internal;
mod last_applied;
mod managed;
mod merge;
mod open_api;
mod owned;
mod remove;
mod schema;
mod set;
mod tree;
mod walk;

#[cfg(test)]
mod tests;

pub use apply::{Applied, ApplyError, Config, apply};
pub use compare::{Diff, compare, compare_objects};
pub use compat::*;
pub use conflict::{Conflict, Conflicts};
pub use element::{Element, MalformedElement};
pub use initial_fields::InitialFieldSetCache;
pub use managed::{Managed, Manager, Operation, Owner};
pub use open_api::OpenApi;
pub use owned::{SchemaMismatch, owned};
pub use schema::{Field, Schema, SchemaNode, Shape};
pub use set::Set;
pub use tree::{Map, Tree};
