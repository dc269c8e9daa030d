//! The two processes of a server or an agent.
//!
//! | Module | Responsibility |
//! | --- | --- |
//! | [`reload`] | Replaces the binary of both processes |
//! | [`child`] | The process that runs the node |
//! | `parent` | The [`Supervisor`], which keeps that process running, and the [`protocol`] between the two |
//! | [`sandbox_host`] | The sandbox host and its compiler process |

// The interface is for this workspace, and is not covered by the compatibility promise.
#![doc(hidden)]

pub mod child;
mod parent;
pub mod reload;
pub mod sandbox_host;

pub use parent::{Node, Supervisor, protocol};
