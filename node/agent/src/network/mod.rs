//! The agent's part of the pod network.
//!
//! - [`sync`] configures the network and the gateway from API objects.
//! - [`transport`] carries traffic to pods on other nodes.
//! - [`demand`] reports request load to the autoscaler.
//! - [`warm_standby`] serves requests while a Service scales from zero.

pub(crate) mod demand;
pub(crate) mod sync;
pub(crate) mod transport;
pub(crate) mod warm_standby;
