//! Tests that start no process. A child process briefly inherits the lock of a store that another test reopens.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

#[path = "../common/mod.rs"]
mod common;
mod lost_directory;
mod scrub;
mod store;
mod watch;
