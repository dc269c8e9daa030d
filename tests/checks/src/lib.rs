//! Reads the repository and its manual, for this package's checks and for the tests that run the manual's commands.

pub mod markdown;
pub mod repository;
