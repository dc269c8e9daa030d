//! Stops the servers of a cluster that another one has replaced, so that they cannot form a second writable cluster.
//!
//! - [`record`]: the new cluster stores which clusters it replaces. `force-new` and `euston member retire` write that. A
//!   restore does not, because it may be a rehearsal.
//! - [`service`] gives out a proof of it, signed by the CA.
//! - [`watch`]: a server asks for that proof at the addresses of members that do not respond.
//! - [`marker`] keeps a server that has seen the proof from starting again.
//!
//! The new cluster never contacts the old servers. A copy of a cluster at other addresses therefore stops nothing.

pub mod marker;
pub mod record;
pub mod service;
pub(super) mod watch;
