//! Names of earlier releases. A type alias cannot stand for a trait, a function, a constructor or imported
//! variants, so those are re-exports, which Rust cannot deprecate.

#[doc(hidden)]
pub use crate::framework::PreFilter as Survey;

/// The former name of [`crate::company::InterPodConstraints`].
#[deprecated(since = "0.2.0", note = "renamed to `InterPodConstraints`")]
pub type Company = crate::company::InterPodConstraints;
