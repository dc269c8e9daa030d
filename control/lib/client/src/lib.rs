//! What every in-cluster client shares: [`Informer`] (one list and watch, any number of readers),
//! [`WorkQueue`] (deduplicated keys with back-off), [`EventRecorder`] (core/v1 Events) and the
//! typed requests of [`Api`].
//!
//! Everything here talks only through [`kube::Client`], so that each part of the cluster that uses
//! it is a standing test of the API's compatibility.

mod api;
mod changes;
mod clock;
mod compat;
mod connect;
mod contact;
pub mod errors;
mod event_log;
mod events;
mod fence;
mod informer;
mod key;
mod label_index;
mod managed_fields;
pub mod pods;
mod queue;
mod queue_metrics;
mod reflector;
mod round_robin;
mod store;
mod workers;

pub use api::{Api, List};
pub use changes::{ChangeBatch, Changes};
pub use compat::*;
pub use connect::{AddressError, DEFAULT_PORT, SERVER_NAME, ServerAddress, Servers, connect};
pub use contact::pause;
pub use euston_retry::Backoff;
pub use events::{EventRecorder, EventType, reference};
pub use fence::WriteFence;
pub use informer::{Informer, InformerBuilder, Selection};
pub use key::{ObjectKey, revision_of};
pub use managed_fields::{LEAN, patch_status, without_managed_fields};
pub use queue::{Claim, RateLimit, WorkQueue};
pub use queue_metrics::work_queue_metrics;
pub use store::Delta;
pub use workers::{Next, run_workers};

/// For this workspace only.
#[doc(hidden)]
pub mod internal {
    pub use crate::clock::clock_offset;
}
