//! Removes a server without losing the quorum of either Raft group, or the last copy of anything.
//!
//! - `service` has the routes, and `protocol` their messages.
//! - `steps` repeats the checks until they pass, and then changes the members.
//! - `copies` has the remaining servers verify their images and data.
//! - `plan` decides.
//!
//! Any server can direct a removal. It changes nothing while it waits, so an interrupted one is simply repeated.

mod copies;
mod plan;
pub mod protocol;
mod service;
mod steps;

pub(super) use copies::Sources;
pub(super) use service::routes;
pub(super) use steps::Removals;
