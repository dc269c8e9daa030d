//! Names of earlier releases. A type alias cannot stand for a constructor, so that is a re-export, which Rust
//! cannot deprecate.

#[doc(hidden)]
pub use crate::SchemaNode as Place;

/// The former name of [`crate::InitialFieldSetCache`].
#[deprecated(since = "0.2.0", note = "renamed to `InitialFieldSetCache`")]
pub type Beginnings = crate::InitialFieldSetCache;

/// The former name of [`crate::SchemaMismatch`].
#[deprecated(since = "0.2.0", note = "renamed to `SchemaMismatch`")]
pub type Misfit = crate::SchemaMismatch;
