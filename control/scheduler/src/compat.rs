//! Names of earlier releases. A type alias cannot stand for a trait, a function, a constructor or imported
//! variants, so those are re-exports, which Rust cannot deprecate.

#[doc(hidden)]
pub use crate::framework::PreFilter as Survey;

/// The former name of [`crate::inter_pod`].
#[doc(hidden)]
pub mod company {
    pub use crate::inter_pod::*;

    /// The former name of [`InterPodConstraints`].
    #[deprecated(since = "0.2.0", note = "renamed to `InterPodConstraints`")]
    pub type Company = InterPodConstraints;

    /// The former name of [`PodSelector`].
    #[deprecated(since = "0.2.0", note = "renamed to `PodSelector`")]
    pub type Who = PodSelector;
}
