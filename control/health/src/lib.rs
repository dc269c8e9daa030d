//! The model of a cluster's health. Commands, metrics and the dashboard only display it.
//!
//! Any server computes it on request, from its watch caches and one query to each machine. It needs no quorum.
//!
//! | Modules | Responsibility |
//! | --- | --- |
//! | `service` | The routes, their rights, and the reuse of a survey |
//! | `gather`, `metrics` | Queries all machines; the Prometheus series |
//! | `local`, `rules` | This server's own facts; all decisions, without I/O |
//! | `facts`, `candidates`, `objects`, `routing` | What machines report; what is read from the API's objects |
//! | `report`, `certificates` | The response; parsed certificates |

// The interface is for this workspace, and is not covered by the compatibility promise.
#![doc(hidden)]

mod candidates;
mod certificates;
mod facts;
mod gather;
mod local;
mod metrics;
mod objects;
pub mod report;
mod routing;
mod rules;
mod service;

pub use local::Sources;
pub use service::Health;
