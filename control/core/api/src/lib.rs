//! Vocabulary shared by the control plane and the nodes: field errors, names,
//! quantities, selectors, placement, well-known labels. No I/O of any kind.

pub mod canary;
mod compat;
#[doc(hidden)]
pub mod config_changes;
pub mod cron;
pub mod duration;
pub mod exposure;
pub mod field;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
#[doc(hidden)]
pub mod gateway;
pub mod hosts;
pub mod ingress;
pub mod int_or_percent;
pub mod keyvalue;
pub mod labels;
pub mod local_path;
pub mod logs;
pub mod metadata;
pub mod names;
pub mod owners;
pub mod placement;
pub mod quantity;
#[doc(hidden)]
pub mod release;
pub mod scaling;
pub mod selector;
pub mod split;
pub mod standby;
pub mod storage_version;
pub mod time;
pub mod volumes;
