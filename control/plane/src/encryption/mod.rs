//! A server's keys for encryption at rest, and the routes behind `euston encryption`.

pub mod discard;
mod keys;
pub mod report;
mod service;

pub use keys::ProviderKeys;
pub(crate) use service::Service;
