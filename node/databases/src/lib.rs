//! SQLite, libSQL, PostgreSQL, MySQL and Redis for guests; independent of wasmtime and Kubernetes.
//!
//! [`Pools`] opens the connections of one container. Servers are reached only through its [`Network`],
//! and the memory and CPU time of every call count against the caller's [`Limits`].
//!
//! Guests, database files and servers are all untrusted. A connection to a server has no background
//! task: it does I/O only while a call is polled, so that work is metered as part of the guest.

mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
pub mod libsql;
mod limits;
pub mod mqtt;
pub mod mysql;
mod network;
mod pool;
mod pools;
pub mod postgres;
pub mod redis;
pub mod sqlite;
mod url;
mod value;
mod wire;

pub use error::{Error, ServerError};
pub use limits::{Charge, FileWrite, Limits, Reservation, Unlimited};
pub use network::{Allow, Network, Transport};
pub use pools::Pools;
pub use value::{Column, DataType, Range, Rows, Value};
