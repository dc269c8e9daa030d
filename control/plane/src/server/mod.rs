//! A member of a cluster's control plane, with a node of its own.

mod announce;
mod boot;
mod code;
mod config;
mod duplicate;
mod group;
mod member;
pub mod missing_store;
mod node;
mod operations;
mod readiness;
pub mod removal;
pub mod retirement;

pub use boot::{Origin, Server, start};
pub use config::Config;
pub use operations::join_routes;
