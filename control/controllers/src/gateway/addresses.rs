//! Gives Gateways their own addresses from their class's pool. Pure.

use std::collections::HashMap;
use std::net::IpAddr;

use euston_client::ObjectKey;
use euston_gateway::api::{ADDRESSES, Gateway, Refusal};
use ipnet::IpNet;

/// The Gateway of each address. It is ahead of the cached statuses, which may not show an assignment yet.
#[derive(Default)]
pub(super) struct Addresses(HashMap<IpAddr, ObjectKey>);

impl Addresses {
    /// Records the addresses in a Gateway's status that no other has.
    pub(super) fn restore(&mut self, gateway: &Gateway, pool: &[IpNet]) {
        for address in gateway.own_addresses(pool) {
            self.0
                .entry(address)
                .or_insert_with(|| ObjectKey::of(&gateway.metadata));
        }
    }

    pub(super) fn release(&mut self, key: &ObjectKey) {
        self.0.retain(|_, owner| owner != key);
    }

    /// The addresses that the Gateway asks for, else one that it has, else the first free one. Empty without a pool.
    pub(super) fn assign(
        &mut self,
        gateway: &Gateway,
        pool: &[IpNet],
    ) -> Result<Vec<IpAddr>, Refusal> {
        let key = ObjectKey::of(&gateway.metadata);
        let is_pooled = |ip: &IpAddr| pool.iter().any(|range| range.contains(ip));
        let held = self
            .0
            .iter()
            .filter(|(ip, owner)| **owner == key && is_pooled(ip));
        let held = held.map(|(ip, _)| *ip).min();
        self.release(&key);
        let asked = gateway
            .spec
            .addresses
            .iter()
            .filter_map(|one| one.value.as_ref());
        let asked = asked.map(|text| match text.parse().ok().filter(is_pooled) {
            Some(ip) if self.0.contains_key(&ip) => {
                Err(format!("Another Gateway has the address {text}"))
            }
            Some(ip) => Ok(ip),
            None => Err(format!(
                "The address {text} is not in the class's annotation {ADDRESSES}"
            )),
        });
        let asked: Result<Vec<_>, _> = asked.collect();
        let mut all = asked.map_err(|why| Refusal::new("AddressNotUsable", why))?;
        if all.is_empty() && !pool.is_empty() {
            let free = || {
                pool.iter()
                    .flat_map(IpNet::hosts)
                    .find(|ip| !self.0.contains_key(ip))
            };
            let why = format!("All addresses of the class's annotation {ADDRESSES} are in use");
            all.push(
                held.or_else(free)
                    .ok_or(Refusal::new("AddressNotAssigned", why))?,
            );
        }
        self.0.extend(all.iter().map(|ip| (*ip, key.clone())));
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn each_address_has_one_gateway() {
        let (mut all, pool) = (Addresses::default(), ["192.0.2.0/30".parse().unwrap()]);
        for (name, asked, expect) in [
            ("a", None, "192.0.2.1"),
            ("b", Some("192.0.2.1"), "AddressNotUsable"),
            ("b", Some("127.0.0.1"), "AddressNotUsable"),
            ("b", None, "192.0.2.2"),
            ("a", None, "192.0.2.1"),
            ("c", None, "AddressNotAssigned"),
            ("a", Some("192.0.2.3"), "192.0.2.3"),
            ("b", None, "192.0.2.2"),
            ("c", None, "192.0.2.1"),
        ] {
            let gateway =
                json!({"metadata": {"name": name}, "spec": {"addresses": [{"value": asked}]}});
            let found = all.assign(&serde_json::from_value(gateway).unwrap(), &pool);
            assert_eq!(
                found.map_or_else(|why| why.reason.into(), |ips| ips[0].to_string()),
                expect,
                "{name}"
            );
        }
    }
}
