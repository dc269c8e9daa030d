//! An optional DNS server on the node's address, which resolves cluster names for programs outside
//! pods.
//!
//! Guests do not use it: they resolve names through a host call, from the same tables.
//!
//! - [`zone`] finds all records of a name, whatever the query's type.
//! - [`message`] parses queries and encodes responses; [`serve`] transports them.
//!
//! Queries for other names are refused, so resolvers try their next server. They are not forwarded:
//! the host's resolver does that better, and may itself query this server.

mod message;
mod serve;
mod zone;

pub use serve::Dns;
