//! The data log on real stores, over loopback.

#![allow(clippy::unwrap_used)] // a failed unwrap is a failed test

mod absence;
mod calls;
mod cluster;
mod events;
mod history;
mod history_simulation;
mod members;
mod repair;
mod simulation;
