//! Has no code. Its manifest enables the features that `cargo test --workspace` selects.
//!
//! Cargo derives the features of a dependency from the selected packages, so `cargo test -p CRATE` would compile many
//! dependencies again. Every member has this crate as a dev-dependency, which prevents that and leaves
//! `cargo build -p euston` and `cargo install` unchanged.
