//! The servers' parts between the Kubernetes API, the nodes and the event dispatcher.
//!
//! | Module | Responsibility |
//! | --- | --- |
//! | `service`, `operation`, [`protocol`] | The routes behind `euston event` |
//! | `dispatching` | Runs the dispatcher on the leader, with its links to the nodes |

// The interface is for this workspace, and is not covered by the compatibility promise.
#![doc(hidden)]

mod dispatching;
mod operation;
pub mod protocol;
mod service;

pub use dispatching::Events;
pub use service::routes;
