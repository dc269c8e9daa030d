//! CPU time of guests: worker threads, metering, limits and fair scheduling.

pub(crate) mod budget;
pub(crate) mod credit;
pub(crate) mod meter;
pub(crate) mod scheduler;
pub(crate) mod start;
pub(crate) mod threads;
pub(crate) mod ticker;
