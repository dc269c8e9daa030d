//! Names of earlier releases.

/// The former name of [`crate::InitialFieldSetCache`].
#[deprecated(since = "0.2.0", note = "renamed to `InitialFieldSetCache`")]
pub type Beginnings = crate::InitialFieldSetCache;

/// The former name of [`crate::SchemaMismatch`].
#[deprecated(since = "0.2.0", note = "renamed to `SchemaMismatch`")]
pub type Misfit = crate::SchemaMismatch;
