//! Clusters of the real binary, for `tests/journeys` and `tests/e2e`. Nothing here needs an outside tool.
//!
//! This is a module of both programs, because Cargo gives the binary's path only to the tests of its package.

#![allow(dead_code, reason = "each program uses a part")]

pub mod clock;
pub mod cluster;
pub mod events;
pub mod installation;
pub mod route_table;
pub mod shared_code;
pub mod site;
pub mod traffic;
pub mod web;

test_support::isolate_tests!();
