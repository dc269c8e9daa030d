//! Derives an application's Service and Ingress from its releases. No I/O. The controller, admission and `euston deploy` share it.
//!
//! A release is a pod template, which declares its [`Exposure`]. A [`Status`] on the Deployment leads from one release to the
//! next, and [`Objects`] turns each step into writes. See "Releases" in docs/internals/design.md.
#![doc(hidden)]

pub mod commands;
mod exposure;
mod objects;
mod ports;
mod request;
mod status;
#[cfg(test)]
mod tests;

pub use euston_api::release::RELEASE;
pub use exposure::{
    AUTHENTICATION, Exposure, Https, Invalid, NodePort, application, is_private, tls_secret,
};
pub use objects::{Action, Kind, Objects, Occupied, Write};
pub use ports::{HTTP_PORTS, HttpProtocol, is_alias};
pub use request::{REQUEST, Request, STATUS, carry_over};
pub use status::{Cause, Stage, Status, Step};

/// Annotation on a Deployment: the earlier ReplicaSet whose pods serve with the old content of a Secret or ConfigMap.
pub const OUTDATED_CONFIG: &str = "euston.dev/outdated-config";
/// Annotation on a ReplicaSet that was replaced before its rollout had an available pod.
pub const NEVER_READY: &str = "euston.dev/never-ready";
