//! The shares of watches and other streams.

use euston_access::User;
use euston_access::user::service_account_of;
use euston_model::error::{ApiError, Result};
use euston_shares::{Permit, Pool, Tenant};
use euston_tls::{H2_CONNECTION_WINDOW, H2_STREAM_WINDOW, ServeLimits};

use crate::fairness::is_component;

/// Open watches, log streams and connections to nodes. One service account can have more than 20,000.
const STREAMS_MAX: usize = 32_768;
/// Of those, for the cluster-wide watches of nodes and controllers.
const STREAMS_RESERVED: usize = 4_096;
/// Users' streams on the connections to nodes that also carry webhook calls and demand. Unread, they fill half of a window.
const MULTIPLEXED_MAX: usize = (H2_CONNECTION_WINDOW / H2_STREAM_WINDOW / 2) as usize;

/// The holder of what a request uses. A node's or controller's request counts for the namespace that it concerns.
pub(super) fn tenant(user: &User, namespace: Option<&str>) -> Tenant {
    if user.node().is_some() || is_component(user) {
        let namespace =
            namespace.filter(|name| !matches!(*name, "kube-system" | "kube-node-lease"));
        return namespace.map_or(Tenant::CLUSTER, Tenant::namespace);
    }
    match service_account_of(&user.name) {
        Some((namespace, account)) => Tenant::application(namespace, account),
        // No namespace has a colon in its name.
        None => Tenant::namespace(format!("user:{}", user.name)),
    }
}

pub(super) struct StreamSlots {
    streams: Pool,
    multiplexed: Pool,
    /// Connections to nodes that carry one stream. A node accepts more from one address.
    dedicated: Pool,
}

/// The permits of one stream.
pub struct StreamSlot {
    _stream: Permit,
    _relay: Option<Permit>,
    /// Whether it needs its own connection to the node.
    pub is_dedicated: bool,
}

impl StreamSlots {
    pub(super) fn new() -> Self {
        Self {
            streams: Pool::with_reserve(STREAMS_MAX, STREAMS_RESERVED),
            multiplexed: Pool::new(MULTIPLEXED_MAX),
            dedicated: Pool::new(ServeLimits::default().max_connections_per_peer * 7 / 8),
        }
    }

    pub(super) fn in_use(&self) -> usize {
        STREAMS_MAX - self.streams.free()
    }

    /// A slot, or 429.
    pub(super) fn acquire(&self, tenant: &Tenant) -> Result<StreamSlot> {
        let stream = take(&self.streams, tenant, "watches and log streams")?;
        Ok(StreamSlot {
            _stream: stream,
            _relay: None,
            is_dedicated: false,
        })
    }

    /// The same for a stream from a pod.
    pub(super) fn acquire_relay(&self, tenant: &Tenant, upgrades: bool) -> Result<StreamSlot> {
        let shared = self
            .multiplexed
            .try_acquire(tenant, 1)
            .filter(|_| !upgrades);
        let is_dedicated = shared.is_none();
        let relay =
            shared.map_or_else(|| take(&self.dedicated, tenant, "streams from pods"), Ok)?;
        Ok(StreamSlot {
            _relay: Some(relay),
            is_dedicated,
            ..self.acquire(tenant)?
        })
    }
}

fn take(pool: &Pool, tenant: &Tenant, what: &str) -> Result<Permit> {
    pool.try_acquire(tenant, 1).ok_or_else(|| {
        ApiError::too_many_requests(format!(
            "this user or namespace has its share of {what} open already, please try again later"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::iter::from_fn;

    #[test]
    fn one_namespace_leaves_streams_for_the_others() {
        let slots = StreamSlots::new();
        let node = User::known("system:node:a", ["system:nodes".to_owned()]);
        let greedy = tenant(&User::service_account("greedy", "app", ""), None);
        let mut held = Vec::from_iter(from_fn(|| slots.acquire_relay(&greedy, false).ok()));
        assert!(held.iter().filter(|slot| !slot.is_dedicated).count() < MULTIPLEXED_MAX);
        held.extend(from_fn(|| slots.acquire(&greedy).ok()));
        assert!(held.len() >= 20_000);
        // Released nodes watch each Secret that the namespace names.
        held.extend(from_fn(|| {
            slots.acquire(&tenant(&node, Some("greedy"))).ok()
        }));
        let user = User::known("greedy", []);
        for other in [
            tenant(&node, None),
            tenant(&node, Some("quiet")),
            tenant(&user, None),
        ] {
            assert!(slots.acquire_relay(&other, true).is_ok(), "{other:?}");
        }
    }
}
