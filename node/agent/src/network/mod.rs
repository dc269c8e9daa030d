//! The agent's part of the pod network.
//!
//! - [`sync`] configures the network and the gateway from API objects.
//! - [`transport`] carries traffic to pods on other nodes.
//! - [`bucket_link`] carries pods' reads of buckets to a server.

pub(crate) mod bucket_link;
pub(crate) mod sync;
pub(crate) mod transport;
