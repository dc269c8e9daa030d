//! End-to-end tests: the real binary, real guests, clients that others wrote. `tests/run.sh --all` runs them.

#![allow(clippy::unwrap_used)] // here a failed unwrap is a failed test

mod acme;
mod browser;
mod canary;
mod clients;
mod cloud;
mod dashboard;
mod destination;
mod docs;
mod edition;
mod events;
mod frameworks;
mod guests;
#[path = "../harness/mod.rs"]
mod harness;
mod hollow;
mod images;
mod kubectl;
mod layouts;
mod monitoring;
mod network;
mod outbound;
mod overload;
mod packaging;
mod pods;
mod reasons;
mod security;
mod servers;
mod shares;
mod spin;
mod standby;
mod telemetry;
mod templates;
mod terminal;
mod wire;

use harness::{cluster, web};
