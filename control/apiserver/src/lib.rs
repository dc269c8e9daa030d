//! The Kubernetes API over the replicated store.
//!
//! A module imports only modules on lower lines; `tests/checks` enforces this.
//!
//! ```text
//! server                       assembles the parts
//! maintenance                  compaction, event expiry, repair
//! endpoints, bootstrap         HTTP handlers; the objects that every cluster starts with
//! custom, aggregate, servers   custom resources; aggregated API servers; the endpoints of the `kubernetes` Service
//! registry                     create, update, delete and apply, once for all kinds
//! admission                    built-in plugins, quotas, policies and webhooks
//! access, fairness, outbound   authentication and authorization; priority and fairness; clients of nodes, Services and webhooks
//! resources, audit             the table of served kinds; the audit log
//! storage, openapi             transactions and watch caches; OpenAPI documents
//! ```
//!
//! Below them are the crates `euston-kinds` (the built-in kinds), `euston-model` (what a kind is) and `euston-types`
//! (decoding and patches).

mod access;
mod admission;
mod aggregate;
pub mod audit;
mod bootstrap;
mod custom;
mod endpoints;
mod fairness;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
mod maintenance;
pub mod openapi;
mod outbound;
mod registry;
mod resources;
mod server;
mod servers;
mod storage;
#[cfg(test)]
mod testing;

pub use access::oidc::{Oidc, Settings as OidcSettings};
pub use admission::{PodSecurityConfig, WebhookFailure};
pub use aggregate::FrontProxy;
pub use endpoints::{GIT_VERSION, routes};
pub use euston_access::user::MASTERS;
pub use euston_model::error::ApiError;
pub use fairness::FlowControl;
pub use server::{ApiServer, Config, Options};
pub use storage::{CachedKind, CachedObjects, ImageCatalog, encryption};
