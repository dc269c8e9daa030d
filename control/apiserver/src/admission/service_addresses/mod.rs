//! Allocates cluster IPs and node ports, and releases them when the Service is deleted.
//!
//! Follows <https://kubernetes.io/docs/concepts/services-networking/cluster-ip-allocation/>:
//! dynamic addresses come from the upper band of the range, which keeps the lower band free for
//! explicit requests. Each allocated address also has an IPAddress object that refers to its
//! Service ([`object`]). Creating an IPAddress manually reserves the address.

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

/// The prefix of the store keys that record allocated ports.
const CLAIMS: &str = "/euston/claims/";

/// The allocator.
///
/// The cached Services and IPAddresses show what is in use. Two servers may still pick the same
/// value concurrently, so each write also creates a key per value; for an address, that key is the
/// IPAddress. The store rejects the second such write ([`Claims`]), which is retried with another
/// value.
pub struct ServiceAddresses {
    services: Arc<ResourceCache>,
    addresses: Arc<ResourceCache>,
    networks: Arc<ResourceCache>,
    pools: Mutex<Pools>,
}

/// Addresses and ports reserved for a write in flight. Released on drop.
#[derive(Default)]
pub struct Reservation {
    from: Option<Arc<ServiceAddresses>>,
    taken: Held,
    claims: Claims,
}

impl Reservation {
    /// An empty reservation.
    pub fn none() -> Self {
        Self::default()
    }

    /// The keys that the write must create and delete.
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
    /// Allocates from the ServiceCIDRs in `networks`, avoiding what `services` and `addresses` use.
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

    /// The keys to delete with a Service.
    pub(super) fn given_up(&self, service: &Service) -> Claims {
        Claims {
            given_up: self.keys(&held_by(service).without(&Held::default())),
            ..Claims::default()
        }
    }

    /// The store keys for these addresses and ports.
    fn keys(&self, numbers: &Held) -> Vec<String> {
        let ips = numbers.ips.iter().map(|&ip| self.address_key(ip));
        ips.chain(numbers.ports.iter().map(|&port| port_key(port)))
            .collect()
    }

    fn address_key(&self, ip: u32) -> String {
        format!("{}{}", prefix(self.addresses.kind()), Ipv4Addr::from(ip))
    }

    /// The same keys with their values, which record the allocation to `service`.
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
