//! The servers' side of `euston volume`, and what backups and restores use to reach volumes.
//!
//! [`service`] authorizes requests, and [`operations`] performs them. They hold a volume's [`lock`], stop its [`pods`],
//! choose a node by [`placement`], and stream files through the [`nodes`]' API.

mod lock;
mod nodes;
mod operations;
mod placement;
mod pods;
mod service;

pub(crate) use lock::Lock;
pub use nodes::Chunks;
use nodes::Nodes;
pub(crate) use operations::point_to;
pub use operations::{Outcome, Transfers};
pub(crate) use placement::PlacementInputs;
pub(crate) use pods::{has_controller, has_ended, node_of, reschedule, using};
pub use service::{Reply, claim_path, routes};
