//! Decides when a ServiceCIDR can be removed. Does no I/O.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use euston_api::labels::FINALIZER_SERVICE_CIDR;
use euston_api::names::{Cidr, parse_cidr};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::networking::v1::ServiceCIDR;

/// The minimum time from deletion to removal. A server that has not seen the deletion may still
/// allocate an address. Deletion timestamps have whole seconds, so the real delay is at least one
/// second.
const SETTLE: SignedDuration = SignedDuration::from_secs(2);

/// What to do with a ServiceCIDR.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Nothing, until something changes.
    Stay,
    /// Add the finalizer.
    Protect,
    /// It is terminating but still in use. Report that in the status.
    Hold,
    /// Like `Hold`, and check again after this time.
    Wait(Duration),
    /// Remove the finalizer.
    Release,
}

fn cidrs(network: &ServiceCIDR) -> impl Iterator<Item = Cidr> {
    let cidrs = network.spec.iter().flat_map(|s| s.cidrs.iter().flatten());
    cidrs.filter_map(|cidr| parse_cidr(cidr))
}

/// Whether one of its CIDRs contains the address.
fn has(network: &ServiceCIDR, ip: IpAddr) -> bool {
    cidrs(network).any(|cidr| cidr.contains(ip))
}

/// The next step for `network`, one of `all`, given the allocated `addresses`.
pub(super) fn step(
    network: &ServiceCIDR,
    all: &[Arc<ServiceCIDR>],
    addresses: impl Iterator<Item = IpAddr>,
    now: Timestamp,
) -> Step {
    let meta = &network.metadata;
    let mut finalizers = meta.finalizers.iter().flatten();
    let protected = finalizers.any(|f| f == FINALIZER_SERVICE_CIDR);
    let Some(deleted) = &meta.deletion_timestamp else {
        return if protected { Step::Stay } else { Step::Protect };
    };
    if !protected {
        return Step::Stay;
    }
    let stays = |other: &&Arc<ServiceCIDR>| other.metadata.deletion_timestamp.is_none();
    let others: Vec<_> = all.iter().filter(stays).collect();
    let mut own = addresses.filter(|ip| has(network, *ip));
    if own.any(|ip| !others.iter().any(|other| has(other, ip))) {
        return Step::Hold;
    }
    match SETTLE
        .unsigned_abs()
        .checked_sub(crate::clock::age(deleted.0, now))
    {
        Some(left) if !left.is_zero() => Step::Wait(left),
        _ => Step::Release,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_network_goes_after_the_addresses_that_only_it_has() {
        let network = |cidr: &str, protected: bool, deleted: bool| -> Arc<ServiceCIDR> {
            let finalizers = if protected {
                vec![FINALIZER_SERVICE_CIDR]
            } else {
                vec![]
            };
            let deleted = deleted.then_some("2026-01-01T00:00:00Z");
            let meta = json!({"finalizers": finalizers, "deletionTimestamp": deleted});
            let object = json!({"metadata": meta, "spec": {"cidrs": [cidr]}});
            Arc::new(serde_json::from_value(object).unwrap())
        };
        let check =
            |network: &Arc<ServiceCIDR>, others: &[Arc<ServiceCIDR>], second: i64, expect: Step| {
                let all: Vec<_> = others.iter().chain([network]).cloned().collect();
                let ips = ["10.0.0.1", "10.1.0.1"].map(|ip| ip.parse().unwrap());
                let deleted: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
                let now = deleted + SignedDuration::from_secs(second);
                assert_eq!(
                    step(network, &all, ips.into_iter(), now),
                    expect,
                    "{network:?}"
                );
            };
        check(&network("10.0.0.0/24", false, false), &[], 0, Step::Protect);
        check(&network("10.0.0.0/24", true, false), &[], 0, Step::Stay);
        let going = network("10.0.0.0/24", true, true);
        check(&going, &[], 60, Step::Hold);
        check(
            &going,
            &[network("10.1.0.0/16", true, false)],
            60,
            Step::Hold,
        );
        check(&going, &[network("10.0.0.0/8", true, true)], 60, Step::Hold);
        check(
            &going,
            &[network("10.0.0.0/8", true, false)],
            60,
            Step::Release,
        );
        let unused = network("10.2.0.0/24", true, true);
        check(&unused, &[], 0, Step::Wait(Duration::from_secs(2)));
        check(&unused, &[], 2, Step::Release);
        check(&network("10.2.0.0/24", false, true), &[], 2, Step::Stay);
    }
}
