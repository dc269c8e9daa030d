//! The objects around a workload. Each module validates its kind before the commit, and follows it afterwards.

pub(crate) mod domains;
pub(crate) mod events;
pub(crate) mod exposure;
pub(crate) mod probe;
pub(crate) mod url;
pub(crate) mod workers;
