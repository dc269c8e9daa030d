//! Names of earlier releases. A type alias cannot stand for a trait, a function, a constructor or imported
//! variants, so those are re-exports, which Rust cannot deprecate.

#[doc(hidden)]
pub use crate::self_signed as throwaway;

/// The former name of [`crate::ResponseBody`].
#[deprecated(since = "0.2.0", note = "renamed to `ResponseBody`")]
pub type Outward<B> = crate::ResponseBody<B>;
