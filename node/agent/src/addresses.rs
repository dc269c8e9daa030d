//! The addresses of this node's pods, from the node's `podCIDR`.

use crate::health::Health;
use euston_network::{IpPool, PodNet};
use k8s_openapi::api::core::v1::Node as ApiNode;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use tokio::sync::watch;

pub(crate) struct PodAddresses {
    /// `None` until the node has its range.
    pool: watch::Sender<Option<Arc<Mutex<IpPool>>>>,
    net: Arc<PodNet>,
    health: watch::Sender<Health>,
}

impl PodAddresses {
    pub(crate) fn new(net: Arc<PodNet>, health: watch::Sender<Health>) -> Self {
        Self {
            pool: watch::Sender::new(None),
            net,
            health,
        }
    }

    /// An address for a pod: the one it had, if that is still free. Waits for the node's range.
    pub(crate) async fn allocate(&self, before: Option<IpAddr>) -> Result<IpAddr, String> {
        // The sender is in `self`.
        let _ = self
            .health
            .subscribe()
            .wait_for(|health| health.has_range)
            .await;
        let mut addresses = self.pool.subscribe();
        let pool = addresses
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|pool| pool.clone())
            .ok_or("the agent is shutting down")?;
        let take = || {
            let mut pool = pool.lock();
            if let Some(ip) = before.filter(|ip| pool.reserve(*ip)) {
                return Ok(ip);
            }
            // The pods of the previous process have not all taken their addresses yet.
            let mut skipped = Vec::new();
            let taken = loop {
                match pool.allocate() {
                    Ok(ip) if self.net.migration().is_expected(ip) => skipped.push(ip),
                    taken => break taken,
                }
            };
            skipped.into_iter().for_each(|ip| pool.release(ip));
            taken
        };
        let taken = take().or_else(|_| {
            // Pods have priority over the addresses of warm standbys.
            self.net.table().standbys().clear();
            take()
        });
        taken.map_err(|error| error.to_string())
    }

    pub(crate) fn release(&self, ip: IpAddr) {
        self.net.migration().forget(ip);
        self.net.policies().leave(ip);
        self.net.table().close_host_ports(ip);
        if let Some(pool) = self.pool.borrow().as_ref() {
            pool.lock().release(ip);
        }
    }

    /// Takes the node's range from its object. It changes when the Node is created again, as after a restore of a backup
    /// that lacks it; the former range may then belong to another node.
    pub(crate) fn take_range(&self, node: &ApiNode) {
        let Some(range) = node.spec.as_ref().and_then(|spec| spec.pod_cidr.as_deref()) else {
            return self.set_has_range(false);
        };
        match range.parse() {
            Ok(range) => {
                let mut former = None;
                self.pool.send_if_modified(|pool| {
                    let new = pool
                        .as_ref()
                        .is_none_or(|pool| pool.lock().range() != range);
                    if new {
                        former = pool.replace(Arc::new(Mutex::new(IpPool::new(range))));
                    }
                    new
                });
                if former.is_some() {
                    tracing::warn!(%range, "the node's podCIDR has changed");
                    self.net.table().standbys().clear();
                }
                self.set_has_range(true);
            }
            Err(error) => tracing::error!(%error, "the node's podCIDR cannot be used"),
        }
    }

    /// Without a range the node is not Ready, and new pods wait for an address.
    fn set_has_range(&self, has: bool) {
        self.health
            .send_if_modified(|health| std::mem::replace(&mut health.has_range, has) != has);
    }
}

/// A pod's address, shared with its warm standby. It is released with the last reference.
pub(crate) struct SharedAddress {
    /// Weak, because the pod network owns the standby.
    addresses: Weak<PodAddresses>,
    pub(crate) ip: IpAddr,
}

impl SharedAddress {
    pub(crate) fn new(addresses: &Arc<PodAddresses>, ip: IpAddr) -> Arc<Self> {
        let addresses = Arc::downgrade(addresses);
        Arc::new(Self { addresses, ip })
    }
}

impl Drop for SharedAddress {
    fn drop(&mut self) {
        if let Some(addresses) = self.addresses.upgrade() {
            addresses.release(self.ip);
        }
    }
}
