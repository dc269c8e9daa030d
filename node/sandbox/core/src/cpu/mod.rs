//! CPU time of guests: worker threads, metering, limits and fair scheduling.
//!
//! [`class`] sorts containers by their recent use of CPU time, and that decides how their guests run:
//!
//! | Class | Threads | Order |
//! | --- | --- | --- |
//! | light | request threads | immediately |
//! | busy | request threads | in weighted [`rounds`] |
//! | computing | low-priority threads | slice by slice, by the [`scheduler`] |
//!
//! The request threads form two [`pool`]s, which share the rounds.
//!
//! The kernel knows nothing of containers' weights. So while it keeps computing containers from running, persistently busy ones
//! join them on the low-priority threads, and one scheduler orders both.

pub(crate) mod account;
pub(crate) mod batch;
mod budget;
mod class;
pub(crate) mod file_calls;
pub(crate) mod meter;
mod namespace;
pub(crate) mod pool;
mod rounds;
mod scheduler;
pub(crate) mod slice;
pub(crate) mod start;
pub(crate) mod task;
pub(crate) mod threads;
pub(crate) mod ticker;
mod usage;

pub(crate) use start::StartPermit;
