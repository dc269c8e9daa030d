//! TCP, UDP and name lookup for pods: the backend of `wasi:sockets`.
//!
//! - `connect` routes a connection: to a pod of this node (`local`), to one of another node over a
//!   `link`, through a Service to an endpoint, or outside. `datagrams` does the same for UDP, and
//!   `lookup` resolves names. `queries` answers DNS queries.
//! - `node_port` receives datagrams from outside, and `replies` routes the replies.
//! - `flows` enforces NetworkPolicies.

mod connect;
mod datagrams;
mod flows;
mod link;
mod local;
mod lookup;
mod node_port;
mod queries;
mod replies;
mod router;

pub use crate::remote::Wire;
pub use crate::socket_table::{PIPE_BYTES_MAX, POD_BYTES_MAX, SocketPermit, Stream, TcpPort};
pub use datagrams::UdpPort;
pub use link::{LINK_PATH, LINK_PROTOCOL};
pub use lookup::LookupError;

pub(crate) use connect::Reach;
pub(crate) use router::SocketRouter;

/// The former name of [`SocketPermit`].
#[deprecated(since = "0.2.0", note = "renamed to `SocketPermit`")]
pub type Place = SocketPermit;
