//! The Gateway API's standard channel, as of v1.6.1: <https://gateway-api.sigs.k8s.io/reference/spec/>.
//!
//! - `types`: the fields that the gateway reads. Other definitions of the same kinds may have more.
//! - `listeners`: the sockets and certificates of a Gateway. `attach`: the listeners and hosts of a route.
//! - `rules` and `filters`: a route's rules in the [model](crate::model). `extent`: the paths that a protected rule covers.
//! - `consent`: the grant for another namespace's authentication service.

mod attach;
mod consent;
mod extent;
mod filters;
mod listeners;
mod rules;
#[cfg(test)]
mod tests;
mod types;

use std::collections::BTreeMap;
use std::sync::Arc;

use euston_api::gateway::Precedence;

use crate::model::Kind;

pub use attach::{Attachment, Parent, attach};
pub(crate) use attach::{is_detached, shadowed_hosts};
pub(crate) use consent::{is_auth_confined, ungranted_auth_service};
pub(crate) use listeners::precedence;
pub use listeners::{ADDRESSES, Listener, Resolved, SecretName, address_pool, resolve};
pub use rules::{Translation, translate};
pub use types::{
    Gateway, GatewayClass, GrpcRoute, HttpRoute, ParentRef, ReferenceGrant, Route, RouteSpec,
};

/// The API group.
pub const GROUP: &str = "gateway.networking.k8s.io";

/// A false condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// As the API defines it.
    pub reason: &'static str,
    /// The cause and the remedy.
    pub message: String,
}

impl Refusal {
    /// A refusal with this reason.
    pub fn new(reason: &'static str, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { reason, message }
    }
}

/// The objects that Gateways and routes depend on.
pub trait Objects {
    /// The [resolved](resolve) Gateway of that name, if this gateway serves it.
    fn gateway(&self, namespace: &str, name: &str) -> Option<Arc<Resolved>>;
    /// Those of a namespace.
    fn grants(&self, namespace: &str) -> Vec<Arc<ReferenceGrant>>;
    /// The labels of a namespace.
    fn labels(&self, namespace: &str) -> BTreeMap<String, String>;
    /// See [`isolates_teams`](crate::class::isolates_teams).
    fn is_isolated(&self) -> bool;
    /// Whether the [budget](crate::budget) leaves an object no patterns. Only nodes keep compiled patterns.
    fn is_over_budget(&self, _kind: Kind, _object: &Precedence) -> bool {
        false
    }
}

/// An empty cluster.
pub(crate) struct NoObjects;

impl Objects for NoObjects {
    fn gateway(&self, _: &str, _: &str) -> Option<Arc<Resolved>> {
        None
    }

    fn grants(&self, _: &str) -> Vec<Arc<ReferenceGrant>> {
        Vec::new()
    }

    fn labels(&self, _: &str) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    fn is_isolated(&self) -> bool {
        false
    }
}
