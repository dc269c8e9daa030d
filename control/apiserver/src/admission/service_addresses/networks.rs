//! The ranges for cluster IPs: those of all ServiceCIDRs that are not terminating (KEP-1880).

use std::net::IpAddr;
use std::ops::Range;

use euston_api::names::parse_cidr;
use euston_kinds::networking::SERVICE_NETWORK_NAME;
use k8s_openapi::api::networking::v1::ServiceCIDR;

use crate::storage::ResourceCache;

/// The allocatable addresses of one CIDR, which exclude its first and last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Network {
    cidr: String,
    /// The static band, for explicitly requested addresses.
    lower: Range<u32>,
    /// The dynamic band.
    upper: Range<u32>,
}

impl Network {
    /// `None` if no address is allocatable, and for IPv6, which Services do not support.
    fn of(cidr: &str) -> Option<Self> {
        let range = parse_cidr(cidr)?.first();
        let IpAddr::V4(base) = range.address() else {
            return None;
        };
        let size = 1u64 << (32 - range.bits());
        // The static band has Kubernetes' size: a sixteenth, clamped, and empty in a tiny range.
        let kept = if size <= 16 {
            1
        } else {
            (size / 16).clamp(16, 256)
        };
        let at = |offset: u64| u32::try_from(u64::from(base.to_bits()) + offset).ok();
        let (first, middle, end) = (at(1)?, at(kept)?, at(size.checked_sub(1)?)?);
        (middle < end).then(|| Network {
            cidr: cidr.to_owned(),
            lower: first..middle,
            upper: middle..end,
        })
    }
}

/// All ranges, starting with the cluster's default one.
#[derive(Debug, Default)]
pub(super) struct Networks(Vec<Network>);

impl Networks {
    /// Reads the ranges from the ServiceCIDR cache.
    pub(super) fn now(cache: &ResourceCache) -> Self {
        let all = cache.snapshot();
        let mut all: Vec<_> = all
            .values()
            .filter_map(|entry| entry.typed::<ServiceCIDR>(cache.kind()))
            .filter(|network| network.metadata.deletion_timestamp.is_none())
            .collect();
        all.sort_by_key(|network| network.metadata.name.as_deref() != Some(SERVICE_NETWORK_NAME));
        let cidrs = all.iter().filter_map(|n| n.spec.as_ref()?.cidrs.as_ref());
        Networks(cidrs.flatten().filter_map(|c| Network::of(c)).collect())
    }

    /// The dynamic bands.
    pub(super) fn upper(&self) -> Vec<Range<u32>> {
        self.0.iter().map(|n| n.upper.clone()).collect()
    }

    /// The static bands, which are also used once the dynamic ones are full.
    pub(super) fn lower(&self) -> Vec<Range<u32>> {
        self.0.iter().map(|n| n.lower.clone()).collect()
    }

    /// Whether an address is allocatable.
    pub(super) fn has(&self, ip: u32) -> bool {
        let mut all = self.0.iter();
        all.any(|n| n.lower.contains(&ip) || n.upper.contains(&ip))
    }
}

impl std::fmt::Display for Networks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.0.is_empty() {
            return f.write_str("an empty range (no usable ServiceCIDR exists)");
        }
        let cidrs: Vec<&str> = self.0.iter().map(|n| n.cidr.as_str()).collect();
        f.write_str(&cidrs.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn each_network_keeps_some_for_those_who_ask() {
        let check = |cidr: &str, expect: Option<[&str; 4]>| {
            let network = Network::of(cidr);
            let ends = |range: &Range<u32>| [range.start, range.end - 1].map(Ipv4Addr::from);
            let found = network.map(|n| {
                let [a, b] = ends(&n.lower);
                let [c, d] = ends(&n.upper);
                [a, b, c, d].map(|ip| ip.to_string())
            });
            let expect = expect.map(|ips| ips.map(str::to_owned));
            assert_eq!(found, expect, "{cidr}");
        };
        check(
            "10.96.0.0/16",
            Some(["10.96.0.1", "10.96.0.255", "10.96.1.0", "10.96.255.254"]),
        );
        check(
            "10.97.0.0/24",
            Some(["10.97.0.1", "10.97.0.15", "10.97.0.16", "10.97.0.254"]),
        );
        assert_eq!(
            Network::of("10.0.0.0/28").map(|n| (n.lower.len(), n.upper.len())),
            Some((0, 14))
        );
        assert_eq!(Network::of("10.0.0.0/30").map(|n| n.upper.len()), Some(2));
        for none in ["10.0.0.0/31", "10.0.0.1/32", "fd00::/112", "x"] {
            check(none, None);
        }
        assert_eq!(Network::of("0.0.0.0/0").map(|n| n.lower.len()), Some(255));
    }
}
