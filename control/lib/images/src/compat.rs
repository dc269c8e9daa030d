//! Names of earlier releases. A type alias cannot stand for a trait, a function, a constructor or imported
//! variants, so those are re-exports, which Rust cannot deprecate.

#[doc(hidden)]
pub use crate::RegistryPeers as Siblings;

#[doc(hidden)]
pub use crate::NoPeers as Alone;

/// The former name of [`crate::ImageRequirements`].
#[deprecated(since = "0.2.0", note = "renamed to `ImageRequirements`")]
pub type Needs = crate::ImageRequirements;
