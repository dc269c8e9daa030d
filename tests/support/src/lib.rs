//! Helpers shared by the tests of several crates.

pub mod databases;
mod identity;
mod prerequisites;

pub use identity::Identity;
pub use prerequisites::missing;
