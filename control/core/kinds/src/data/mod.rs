//! The API group `data.euston.dev`, and the annotations by which pods use its databases.

pub(crate) mod annotations;
mod database;
mod history;
mod strategy;

use euston_model::kind::{Kind, Subresource};

pub use database::{Database, DatabaseSpec, DatabaseStatus, FINALIZER, READY};

/// The kinds of this group.
pub(crate) fn kinds() -> Vec<Kind> {
    let kind = Kind::new(strategy::DatabaseStrategy, "database", true);
    vec![kind.with(&[Subresource::Status])]
}
