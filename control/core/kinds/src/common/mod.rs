//! Defaults, validation and table cells that several API groups share.

pub(crate) mod cells;
pub(crate) mod conditions;
pub(crate) mod macros;
pub(crate) mod pod_spec;
pub mod pod_totals;
pub(crate) mod workload;
