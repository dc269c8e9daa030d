//! The standard streams of containers.
//!
//! - [`live`] is a running container with its streams, as probes and remote sessions use it.
//! - [`output`] sends a guest's output to its log and to attached clients, and [`pipe`] buffers it for one client.
//! - [`tty`] emulates a terminal for guests.

pub(crate) mod live;
pub(crate) mod output;
pub(crate) mod pipe;
pub(crate) mod tty;
