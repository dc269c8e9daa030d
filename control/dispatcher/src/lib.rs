//! The event dispatcher: stores the events of Brokers in the data log, and delivers them through the nodes.
//!
//! One runs on the leader. Each Trigger and PingSource has a queue of events and one of dead letters. A module imports only those
//! in lower rows.
//!
//! | Modules | Responsibility |
//! | --- | --- |
//! | `run`, `metrics` | The task that loads, writes and reads the data log; metrics |
//! | `dispatcher` | The handle, for controllers, links and users |
//! | `engine`, `subjects` | All decisions about events, without I/O or a clock; the routing of `wasmcloud:messaging` |
//! | `delays`, `pace` | Events that wait on disk for their time; congestion control |
//! | `queue`, `outages`, `policy` | A durable queue whose events complete in any order; retention times; retries |
//! | `records` | The stored format |

mod delays;
mod dispatcher;
mod engine;
mod metrics;
mod outages;
mod pace;
mod policy;
mod queue;
mod records;
mod run;
mod subjects;

#[doc(hidden)]
pub use dispatcher::check_keys;
pub use dispatcher::{Dispatcher, Placement, check_delay};
pub use metrics::Metrics;
