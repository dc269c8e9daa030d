//! Carries requests between two nodes.
//!
//! A node opens a link to each node that it calls, and more when that is full. A link is a connection
//! to the agent, upgraded to [`PROTOCOL`]. Each request is a stream of frames on it. A head and a
//! small body that is already complete share one frame, and the frames of concurrent requests share one write.
//! A flood has links of its own.
//!
//! - `client` is the calling side ([`Tunnel`]), and `server` the called one.
//! - `driver` reads and writes the connection, and `link` gives tasks their stream.
//! - `state` has the streams and their flow control, without I/O. `frame` is the wire format.
//! - `body` converts between bodies and the frames that carry them. `buffers` shares their memory.
//! - `http2` sends a request as an HTTP/2 request instead. That is for nodes of earlier releases,
//!   and for request heads that are too large for a link.

mod body;
mod buffers;
mod client;
mod driver;
mod frame;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod http2;
mod lend;
mod link;
mod outcome;
mod server;
mod state;

pub use crate::message::strip_hop_by_hop;
pub use client::{Connector, PROTOCOL, Tunnel};
pub use http2::{PATH, WireError, answer, decode, exchange, serve};

pub(crate) use buffers::Buffers;
pub(crate) use lend::lend;
pub(crate) use server::serve_link;
