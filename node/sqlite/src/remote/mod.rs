//! Links between nodes. Each carries the calls of all databases in one direction.
//!
//! [`frames`] moves frames and detects a silent peer, [`messages`] has their content, and [`client`] is the caller's end.

pub(crate) mod client;
pub(crate) mod frames;
pub(crate) mod messages;

/// Calls in progress and open sessions on one link. Further calls fail.
pub(crate) const CALLS_MAX: usize = 4096;
/// Frames that wait to be sent: a request and a close for each call. The link is closed if there are more.
pub(crate) const QUEUED_MAX: usize = 2 * CALLS_MAX;
