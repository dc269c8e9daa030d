//! The servers' parts between the Kubernetes API and the data log.
//!
//! | Module | Responsibility |
//! | --- | --- |
//! | `service`, `forward` | The routes behind `euston db`, and the choice of a node for SQL |
//! | [`history`] | The routes that restore, recover and erase databases |
//! | [`node_calls`] | The route on which nodes call the data log |
//! | `catalog` | Authorization, admission and limits for the data log |
//! | [`controller`], `plan`, `maintenance` | The status and deletion of Database objects; the bounds of their history |
//! | [`protocol`], `limits` | What these share |

// The interface is for this workspace, and is not covered by the compatibility promise.
#![doc(hidden)]

mod catalog;
pub mod controller;
mod forward;
pub mod history;
mod limits;
mod maintenance;
pub mod node_calls;
mod plan;
pub mod protocol;
mod service;

pub use catalog::ApiCatalog;
pub use service::{finish_changes, routes};
