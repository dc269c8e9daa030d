//! The server side of Kubernetes' streaming protocols: exec, attach and port-forward over WebSocket
//! and SPDY/3.1, and logs and events over WebSocket. It knows nothing about pods and runs no
//! commands.
//!
//! 1. [`negotiate`] reads the request headers, chooses a protocol and builds the response headers.
//! 2. [`CommandSession`], [`ForwardSession`] and [`ReadingSession`] wrap the upgraded connection,
//!    whatever its protocol. They provide standard streams with an exit status, connections to
//!    ports, and one output stream, respectively. [`send_events`] sends one message per event
//!    ([`negotiate_events`]).
//! 3. Below them, `mux` provides streams with back-pressure for both transports, `spdy` and `ws`.
//!    In each, frames and messages are handled without I/O, and one task per connection reads and
//!    writes them.
//!
//! All client input is bounded: frames, header blocks, messages, streams and queues. A protocol
//! violation closes the connection with a reason.

#![allow(
    clippy::result_large_err,
    reason = "a refusal is an answer with its headers, and ends its request"
)]

mod alive;
mod command;
mod compat;
mod forward;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
mod mux;
mod negotiate;
mod outcome;
mod reading;
pub mod spdy;
mod ws;

pub use command::{Channel, CommandSession, StreamOptions};
pub use compat::*;
pub use forward::{Forward, ForwardSession, ports};
pub use mux::{Gone, Inbox, Outbox};
pub use negotiate::{
    NegotiatedProtocol, Purpose, Refusal, negotiate, negotiate_events, strip_token, wanted_upgrade,
};
pub use outcome::Outcome;
pub use reading::ReadingSession;
pub use ws::connection::send_events;

use std::time::Duration;

/// The header with which a node marks a response to a proxied request as its own error message, as
/// opposed to the backend's response.
pub const UNDELIVERED: &str = "euston-undelivered";

/// Why a session could not start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// The client is gone.
    #[error("the client closed the connection before the session began")]
    Lost,
    /// The client did not open the streams that it asked for in time.
    #[error("the client did not open its streams within {} s", .0.as_secs())]
    Streams(Duration),
}
