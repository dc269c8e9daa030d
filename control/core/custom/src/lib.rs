//! The logic of CustomResourceDefinitions, as pure functions.
//!
//! - `definition`: validation, defaults, names and conditions of a definition.
//! - `schema`: structural schemas: pruning, defaulting and validation.
//! - `cel`: validation rules in the Common Expression Language.
//! - `pattern`: regular expressions in Go's syntax.
//! - `url`: URLs as Go parses them.
//! - `json_path`: the paths of printer columns, scale and selectable fields.
//! - `columns`: the cells of `kubectl get`.
//!
//! Objects are plain JSON here, because custom resources have no Rust types.

pub mod cel;
pub mod columns;
pub mod definition;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
pub mod json_path;
pub mod metadata;
mod pattern;
pub mod schema;
mod url;

pub use json_path::JsonPath;
pub use schema::{Pruned, Schema};
