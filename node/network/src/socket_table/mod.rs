//! The sockets of this node's pods, and their buffers.
//!
//! Every pod has the ports of its own address and a loopback that its containers share. None of
//! this is in the kernel, so ten thousand pods can all listen on port 80. A pod's [`PodPorts`]
//! exist only while it has sockets. A [`Stream`] is one end of a connection, and a [`Pipe`] one
//! direction.

mod accept_queue;
mod bindings;
mod bridge;
mod budget;
mod client;
mod exchange;
mod idle;
mod pipe;
mod ports;
mod receive_queue;
mod stream;

pub use budget::POD_BYTES_MAX;
pub use idle::Drain;
pub use pipe::PIPE_BYTES_MAX;
pub use ports::{SocketPermit, TcpPort};
pub use stream::Stream;

pub(crate) use accept_queue::{AcceptQueue, refused};
pub(crate) use bindings::source;
pub(crate) use bridge::carry;
pub(crate) use client::Client;
pub(crate) use idle::RequestGuard;
pub(crate) use pipe::Pipe;
pub(crate) use ports::{PodPorts, Resource, SocketTable};
pub(crate) use receive_queue::ReceiveQueue;
