//! Node lifecycle controllers: allocate pod CIDRs, taint silent nodes and mark their pods unready,
//! evict pods that do not tolerate a taint, and force-delete fenced pods that block their
//! replacements.

mod api_access;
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
        api_access::run(shared.clone()),
        taints::run(shared.clone()),
        fencing_delay::run(shared.clone()),
        fence::run(shared)
    );
}
