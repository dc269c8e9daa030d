//! Helpers shared by the tests of several crates.

pub mod databases;
mod identity;
pub mod isolation;
pub mod loopback;
mod prerequisites;

pub use identity::Identity;
pub use prerequisites::{assert_default_guest, missing};
