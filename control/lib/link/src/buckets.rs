//! What both ends of a node's link for bucket calls agree on. It is a [`Lockstep`](crate::Lockstep) of batches and their responses.

/// The protocol to which a GET of the batches' path upgrades.
pub const PROTOCOL: &str = "euston-keyvalue";
/// Larger batches are posted.
pub const BATCH_BYTES_MAX: usize = 64 << 10;
