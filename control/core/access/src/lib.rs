//! Authentication and authorization logic as pure functions.
//!
//! - `user`: the authenticated user: name, groups and extra attributes.
//! - `action`: the attributes of a request, and the message for a denial.
//! - `rule`: matching and coverage of one RBAC rule.
//! - `policy`: roles and bindings, indexed by subject.
//! - `escalate`: privilege escalation checks.
//! - `defaults`: the default roles and bindings, and their reconciliation.
//! - `node`: the node authorizer.
//! - `csr`: certificate signing requests.
//! - `token`: service account tokens and bootstrap tokens.
//! - `aggregate`: aggregated ClusterRoles.
//!
//! Follows <https://kubernetes.io/docs/reference/access-authn-authz/>. Nothing here does I/O or
//! reads the clock.

pub mod action;
pub mod aggregate;
mod compat;
pub mod csr;
pub mod defaults;
pub mod escalate;
pub mod node;
pub mod policy;
pub mod rule;
pub mod token;
pub mod user;

pub use action::{Action, RequestAttributes};
pub use compat::*;
pub use policy::{Policy, Scope};
pub use user::User;
