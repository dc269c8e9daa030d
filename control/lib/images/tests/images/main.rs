//! Tests of the public API.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

mod content;
mod elsewhere;
mod prune;
mod referrers;
mod registry;
mod repair;
mod shared;
mod simulation;
mod support;
mod uploads;
