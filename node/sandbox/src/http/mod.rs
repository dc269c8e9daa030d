//! Serving HTTP requests with guests.

pub(crate) mod body;
pub(crate) mod gate;
pub(crate) mod gather;
pub(crate) mod memory_budget;
pub(crate) mod reuse;
pub(crate) mod serve;
