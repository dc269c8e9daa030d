//! Serving HTTP requests with guests.

pub(crate) mod body;
pub(crate) mod buffer;
pub(crate) mod buffered;
pub(crate) mod gate;
pub(crate) mod gather;
pub(crate) mod memory_budget;
pub(crate) mod p2;
pub(crate) mod resident;
pub(crate) mod reuse;
pub(crate) mod serve;
pub(crate) mod slow_clients;

/// How long an idle sandbox is kept. A longer time gains little for a container that is rarely called, and ten thousand such
/// containers would fill the node's pool.
const IDLE: std::time::Duration = std::time::Duration::from_secs(1);
/// How many of the most recently used sandboxes are searched for one that ran on this thread, and so is in its CPU's caches.
const NEAR_CANDIDATES: usize = 16;
