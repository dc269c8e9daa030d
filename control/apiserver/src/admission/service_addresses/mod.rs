//! Cluster IPs and node ports: given out once, taken back when the Service goes.
//!
//! Follows <https://kubernetes.io/docs/concepts/services-networking/cluster-ip-allocation/>:
//! addresses that nobody asked for by number come from the upper part of the range,
//! so that the lower part stays free for those who do. Each address that a Service has is an object too, an IPAddress
//! that refers to it ([`object`]); who makes such an object by hand keeps the address for something else.

mod held;
mod networks;
mod object;
mod pools;
mod reserve;
#[cfg(test)]
mod tests;

use std::net::Ipv4Addr;
use std::sync::Arc;

use bytes::Bytes;
use euston_api::field::ErrorList;
use k8s_openapi::api::core::v1::Service;
use parking_lot::Mutex;

use held::{Held, held_by};
use networks::Networks;
pub use object::{AddressDrift, address_drift};
use pools::Pools;

use crate::storage::{Claims, ResourceCache, prefix};

/// Below this, the store has a key for every port that is given out.
const CLAIMS: &str = "/euston/claims/";

/// What is given out.
///
/// Services and IPAddresses say what is taken. Two servers may still give out one number at the same moment, so every
/// write that takes one also creates a key of its own for it, which is the IPAddress where it is an address, and of two
/// such writes the store refuses the second ([`Claims`]); it is then tried again with another number.
pub struct ServiceAddresses {
    services: Arc<ResourceCache>,
    addresses: Arc<ResourceCache>,
    networks: Arc<ResourceCache>,
    pools: Mutex<Pools>,
}

/// Numbers that are taken for a write under way, until this is dropped.
#[derive(Default)]
pub struct Reservation {
    from: Option<Arc<ServiceAddresses>>,
    taken: Held,
    claims: Claims,
}

impl Reservation {
    /// Of nothing.
    pub fn none() -> Self {
        Self::default()
    }

    /// What the write has to claim and to give up in the store.
    pub fn claims(&self) -> &Claims {
        &self.claims
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let Some(from) = &self.from else { return };
        let mut pools = from.pools.lock();
        for ip in &self.taken.ips {
            pools.ips.pending.remove(ip);
        }
        for port in &self.taken.ports {
            pools.ports.pending.remove(port);
        }
    }
}

impl ServiceAddresses {
    /// Gives out what the Services and IPAddresses in these caches do not hold, of the networks that the ServiceCIDRs
    /// in the third have.
    pub fn new(
        services: Arc<ResourceCache>,
        addresses: Arc<ResourceCache>,
        networks: Arc<ResourceCache>,
    ) -> Arc<Self> {
        Arc::new(ServiceAddresses {
            services,
            addresses,
            networks,
            pools: Mutex::default(),
        })
    }

    /// What the deletion of a Service gives up.
    pub(super) fn given_up(&self, service: &Service) -> Claims {
        Claims {
            given_up: self.keys(&held_by(service).without(&Held::default())),
            ..Claims::default()
        }
    }

    /// The keys that stand for these numbers.
    fn keys(&self, numbers: &Held) -> Vec<String> {
        let ips = numbers.ips.iter().map(|&ip| self.address_key(ip));
        ips.chain(numbers.ports.iter().map(|&port| port_key(port)))
            .collect()
    }

    fn address_key(&self, ip: u32) -> String {
        format!("{}{}", prefix(self.addresses.kind()), Ipv4Addr::from(ip))
    }

    /// The same keys, and what stands there: that the Service has them.
    fn claimed(&self, numbers: &Held, service: &Service) -> Vec<(String, Bytes)> {
        let ips = numbers.ips.iter().map(|&ip| {
            let object = object::stored(ip.into(), &service.metadata);
            (self.address_key(ip), object)
        });
        let ports = numbers.ports.iter();
        ips.chain(ports.map(|&port| (port_key(port), Bytes::new())))
            .collect()
    }

    pub(super) fn reserve(
        self: &Arc<Self>,
        service: &mut Service,
        old: Option<&Service>,
        errors: &mut ErrorList,
    ) -> Reservation {
        let before = old.map(held_by).unwrap_or_default();
        let networks = Networks::now(&self.networks);
        let mut pools = self.pools.lock();
        pools.catch_up(&self.services, &self.addresses);
        let mut taken = Held::default();
        let ips = (&mut pools.ips, &networks);
        reserve::reserve_ip(ips, service, old, &before, &mut taken, errors);
        reserve::reserve_ports(&mut pools.ports, service, old, &before, &mut taken, errors);
        drop(pools);
        let after = held_by(service);
        Reservation {
            from: Some(self.clone()),
            taken,
            claims: Claims {
                taken: self.claimed(&after.without(&before), service),
                given_up: self.keys(&before.without(&after)),
                ..Claims::default()
            },
        }
    }
}

fn port_key(port: u32) -> String {
    format!("{CLAIMS}node-ports/{port}")
}
