//! The main uses of Euston, end to end. `tests/run.sh` runs them.
//!
//! A journey needs no outside tool, no root and no network namespace. It takes ports of 127.0.0.1 from `test_support::loopback`.

#![allow(clippy::unwrap_used)] // here a failed unwrap is a failed test

mod audit;
mod backup;
mod buckets;
mod commands;
mod database;
mod deploy;
mod dev;
mod events;
mod failed_release;
#[path = "../harness/mod.rs"]
mod harness;
mod life;
mod migrations;
mod process;
mod reload;
mod resident;
mod servers;
mod shop;
mod sites;
mod socket_server;
mod upgrades;
