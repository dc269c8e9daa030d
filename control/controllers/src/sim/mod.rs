//! A seeded simulation of the workload controllers.
//!
//! The controllers are the real ones, with their informers, queues and fences. The API ([`api`]) is
//! a small model with objects, versions, preconditions and watches. The transport ([`serve`])
//! delays and rejects requests, loses responses, and makes watches lag, break and expire. Nodes
//! ([`nodes`]) start and stop pods after random delays. The leader can crash before or after any
//! write and is then replaced ([`cluster`]). Time is tokio's paused time, so minutes take
//! milliseconds. The cluster's and the nodes' clocks jump in both directions ([`time`], [`clocks`]).
//!
//! [`invariants`] has one row per kind, with the invariants that always hold and the state that must be
//! reached once faults stop. To add a workload controller, start it in `spawn_workloads`, and add a
//! row there and steps in [`story`].
//!
//! [`loss`] adds node failures and recoveries, and runs the node controllers too. [`releases`] follows an application's Service and Ingress.
//!
//! `EUSTON_CONTROLLERS_SEEDS=100..5000` runs more seeds than the default.

mod api;
mod clocks;
mod cluster;
mod invariants;
mod loss;
mod nodes;
mod random;
mod releases;
mod serve;
mod story;
pub(crate) mod time;
