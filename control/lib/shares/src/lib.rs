//! Shares of a bounded resource: a tenant may use idle capacity, but never all of it.
//!
//! After a grant, an application holds at most three times what is still free, and its namespace at most seven times. On an idle
//! pool that is three quarters and seven eighths. A namespace that holds nothing gets any amount that fits, and so does the cluster.
//!
//! [`Ledger`] decides, for callers with a lock and a queue of their own. [`Pool`] adds permits and waiting, like a semaphore.
//! [`Backlog`] decides when a queue sheds load.

#![doc(hidden)]

mod backlog;
mod ledger;
mod pool;
mod tenant;

pub use backlog::{Backlog, Verdict};
pub use ledger::Ledger;
pub use pool::{Permit, Pool};
pub use tenant::Tenant;
