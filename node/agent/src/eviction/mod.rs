//! The decisions of node-pressure eviction, as pure functions: [`threshold`] detects a shortage, and [`plan`] chooses the
//! pod to evict.

pub(crate) mod plan;
pub(crate) mod threshold;
