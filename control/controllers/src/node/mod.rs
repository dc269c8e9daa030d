//! The life of nodes: pod ranges for new ones, taints and unready pods for silent ones, and
//! eviction of pods that do not tolerate it, removal of those that hold up others.

mod eviction;
mod fence;
mod fencing_delay;
mod ipam;
mod lifecycle;
mod monitor;
mod ranges;
mod taints;

use std::sync::Arc;

use crate::Shared;

pub(crate) use lifecycle::is_ready;
pub(crate) use monitor::listen;

pub(crate) async fn run(shared: Arc<Shared>) {
    tokio::join!(
        ranges::run(shared.clone()),
        monitor::run(shared.clone()),
        taints::run(shared.clone()),
        fencing_delay::run(shared.clone()),
        fence::run(shared)
    );
}
