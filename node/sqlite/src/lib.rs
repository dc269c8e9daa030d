//! Replicated SQLite on a node. One node at a time owns a database and runs SQLite on a copy of it; the others forward their
//! calls to that node. `euston_data::log` has the protocol with the servers, and `euston_databases::sqlite::replica` the sessions.
//!
//! A module imports only those in lower rows.
//!
//! | Modules | Responsibility |
//! | --- | --- |
//! | `manager` | The entry point |
//! | `connection`, `serve` | An application's connection, which follows the owner; calls from other nodes |
//! | `routes` | Where each database is; taking and releasing ownership |
//! | `owner`, `remote` | Downloading, sending commits, the read lease and demand; links between nodes |
//! | `retry`, `events` | Calls to the servers; the events of transactions, and the right to publish them |
//! | `budget`, `config`, `metrics` | Limits of calls without a local pod; settings; counters |

mod budget;
mod config;
mod connection;
mod events;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod manager;
mod metrics;
mod owner;
mod remote;
mod retry;
mod routes;
mod serve;

pub use config::{Config, Dialer, LINK_PATH, LINK_PROTOCOL, Wire};
pub use euston_databases::Error;
#[doc(hidden)]
pub use events::{BrokerAccess, CurrentAccess};
pub use manager::Manager;
