//! Helpers shared by the tests of several crates.

pub mod databases;
mod identity;
pub mod isolation;
pub mod loopback;
mod own_process;
mod prerequisites;

pub use identity::Identity;
pub use own_process::passed_in_own_process;
pub use prerequisites::{assert_default_guest, missing};
