//! Names of earlier releases. A type alias cannot stand for a trait, a function, a constructor or imported
//! variants, so those are re-exports, which Rust cannot deprecate.

#[doc(hidden)]
pub use crate::LazyPopulator as Filler;
