//! The HTTP handlers of subresources that need more than a verb on the object itself.

pub mod agent;
pub mod binding;
pub mod connect;
pub mod eviction;
pub mod keyvalue;
pub mod log;
pub mod proxy;
pub mod scale;
pub mod token;
