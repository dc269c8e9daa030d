//! Derives a Service's Endpoints from its EndpointSlices. Does no I/O.
//!
//! Follows the endpoints controller of Kubernetes, which derives both from the pods.

use std::collections::BTreeMap;
use std::sync::Arc;

use euston_api::labels::ENDPOINT_SLICE_MANAGED_BY;
use k8s_openapi::api::core::v1::{
    EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Service,
};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::{MANAGED_BY, MANAGER};
use crate::endpointslice::{self, HEADLESS, PortKey, port_keys};

/// The maximum number of addresses, as in Kubernetes. The rest appear only in the slices.
const ADDRESSES_MAX: usize = 1_000;
/// The annotation that marks truncated Endpoints.
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";

/// True if a controller wrote these.
pub(super) fn is_ours(endpoints: &Endpoints) -> bool {
    let labels = endpoints.metadata.labels.as_ref();
    labels.and_then(|labels| labels.get(MANAGED_BY)).is_some()
}

/// The Endpoints to write for a Service with a selector. `None` if they are up to date or not
/// managed by this controller.
pub(super) fn plan(
    service: &Service,
    slices: &[Arc<EndpointSlice>],
    existing: Option<&Endpoints>,
) -> Option<Endpoints> {
    let ours = slices.iter().filter(|slice| {
        let labels = slice.metadata.labels.as_ref();
        let manager = labels.and_then(|labels| labels.get(ENDPOINT_SLICE_MANAGED_BY));
        manager.map(String::as_str) == Some(endpointslice::MANAGER)
    });
    let family = endpointslice::families(service).swap_remove(0);
    let mut ours = ours.filter(|slice| slice.address_type == family).peekable();
    // A Service with a selector has at least one slice once the slice controller has processed it.
    ours.peek()?;
    if service.metadata.deletion_timestamp.is_some() {
        return None;
    }
    let (subsets, all) = subsets(ours);
    let mut wanted = existing.cloned().unwrap_or_else(|| Endpoints {
        metadata: ObjectMeta {
            name: service.metadata.name.clone(),
            namespace: service.metadata.namespace.clone(),
            ..ObjectMeta::default()
        },
        subsets: None,
    });
    wanted.subsets = Some(subsets).filter(|s| !s.is_empty());
    let mut labels = service.metadata.labels.clone().unwrap_or_default();
    labels.remove(HEADLESS);
    if endpointslice::is_headless(service) {
        labels.insert(HEADLESS.to_owned(), String::new());
    }
    labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
    wanted.metadata.labels = Some(labels);
    let mut notes = wanted.metadata.annotations.take().unwrap_or_default();
    notes.remove(OVER_CAPACITY);
    if !all {
        notes.insert(OVER_CAPACITY.to_owned(), "truncated".to_owned());
    }
    wanted.metadata.annotations = Some(notes).filter(|n| !n.is_empty());
    (existing != Some(&wanted)).then_some(wanted)
}

/// The ready and the not-ready addresses.
type Addresses = [Vec<EndpointAddress>; 2];

/// Groups the addresses by ports. Also returns whether all of them fit.
fn subsets<'a>(
    slices: impl Iterator<Item = &'a Arc<EndpointSlice>>,
) -> (Vec<EndpointSubset>, bool) {
    let mut groups: BTreeMap<Vec<PortKey>, Addresses> = BTreeMap::new();
    for slice in slices {
        let ports = port_keys(slice.ports.as_deref().unwrap_or_default());
        for endpoint in slice.endpoints.iter().flatten() {
            let conditions = endpoint.conditions.clone().unwrap_or_default();
            let place = match (conditions.ready, conditions.terminating) {
                (None | Some(true), _) => 0,
                (_, Some(true)) => continue,
                _ => 1,
            };
            if let Some(address) = address(endpoint) {
                groups.entry(ports.clone()).or_default()[place].push(address);
            }
        }
    }
    let mut room = ADDRESSES_MAX;
    let mut all = true;
    // Ready addresses take precedence.
    for place in [0, 1] {
        for addresses in groups.values_mut() {
            let addresses = &mut addresses[place];
            addresses.sort_by(|a, b| a.ip.cmp(&b.ip));
            all &= addresses.len() <= room;
            addresses.truncate(room);
            room -= addresses.len();
        }
    }
    let some = |addresses: Vec<EndpointAddress>| Some(addresses).filter(|a| !a.is_empty());
    let subsets = groups.into_iter().map(|(ports, [ready, others])| {
        let ports: Vec<EndpointPort> = ports.into_iter().filter_map(port).collect();
        EndpointSubset {
            addresses: some(ready),
            not_ready_addresses: some(others),
            ports: Some(ports).filter(|p| !p.is_empty()),
        }
    });
    let filled = subsets.filter(|s| s.addresses.is_some() || s.not_ready_addresses.is_some());
    (filled.collect(), all)
}

fn port((name, protocol, number, app_protocol): PortKey) -> Option<EndpointPort> {
    Some(EndpointPort {
        name: Some(name).filter(|name| !name.is_empty()),
        protocol: Some(protocol),
        port: number?,
        app_protocol,
    })
}

fn address(endpoint: &Endpoint) -> Option<EndpointAddress> {
    Some(EndpointAddress {
        ip: endpoint.addresses.first()?.clone(),
        hostname: endpoint.hostname.clone(),
        node_name: endpoint.node_name.clone(),
        target_ref: endpoint.target_ref.clone(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn service() -> Service {
        let meta = json!({"name": "web", "namespace": "ns", "labels": {"team": "shop"}});
        serde_json::from_value(json!({"metadata": meta, "spec": {"selector": {"a": "b"}}})).unwrap()
    }

    /// A slice of these endpoints: address, ready, terminating.
    fn slice(manager: &str, port: i32, endpoints: &[(&str, bool, bool)]) -> Arc<EndpointSlice> {
        let endpoint = |(ip, ready, terminating): &(&str, bool, bool)| json!({"addresses": [ip], "conditions": {"ready": ready, "terminating": terminating}});
        let endpoints: Vec<Value> = endpoints.iter().map(endpoint).collect();
        let slice = json!({
            "metadata": {"labels": {ENDPOINT_SLICE_MANAGED_BY: manager}}, "addressType": "IPv4",
            "endpoints": endpoints, "ports": [{"name": "", "port": port, "protocol": "TCP"}],
        });
        Arc::new(serde_json::from_value(slice).unwrap())
    }

    fn shown(endpoints: &Endpoints) -> String {
        let addresses = |list: &Option<Vec<EndpointAddress>>| {
            let ips: Vec<&str> = list.iter().flatten().map(|a| a.ip.as_str()).collect();
            ips.join(",")
        };
        let subset = |s: &EndpointSubset| {
            let ports = s.ports.iter().flatten().map(|p| p.port.to_string());
            let ports: Vec<String> = ports.collect();
            let (ready, others) = (addresses(&s.addresses), addresses(&s.not_ready_addresses));
            format!("{}:{ready}/{others}", ports.join(","))
        };
        let subsets: Vec<String> = endpoints.subsets.iter().flatten().map(subset).collect();
        subsets.join(" ")
    }

    #[test]
    fn they_say_what_the_slices_say() {
        let ours = endpointslice::MANAGER;
        let slices = [
            slice(
                ours,
                80,
                &[("10.0.0.2", true, false), ("10.0.0.3", false, false)],
            ),
            slice(
                ours,
                80,
                &[("10.0.0.1", true, false), ("10.0.0.4", false, true)],
            ),
            slice(ours, 81, &[("10.0.0.5", true, false)]),
            slice("somebody", 80, &[("10.0.0.6", true, false)]),
        ];
        let made = plan(&service(), &slices, None).unwrap();
        assert_eq!(shown(&made), "80:10.0.0.1,10.0.0.2/10.0.0.3 81:10.0.0.5/");
        let labels = made.metadata.labels.as_ref().unwrap();
        assert_eq!((&*labels["team"], &*labels[MANAGED_BY]), ("shop", MANAGER));
        assert!(is_ours(&made));
        // Unchanged Endpoints are not rewritten, and changed slices update them.
        assert_eq!(plan(&service(), &slices, Some(&made)), None);
        let fewer = plan(&service(), &slices[2..], Some(&made)).unwrap();
        assert_eq!(shown(&fewer), "81:10.0.0.5/");
        let none = plan(&service(), &[slice(ours, 80, &[])], Some(&made)).unwrap();
        assert_eq!(none.subsets, None);
        // No empty Endpoints are written before the slice controller has processed the Service.
        assert_eq!(plan(&service(), &slices[3..], None), None);
    }

    #[test]
    fn a_thousand_addresses_are_enough_for_whoever_reads_these() {
        let ips: Vec<String> = (0..1_100)
            .map(|n| format!("10.0.{}.{}", n / 250, n % 250))
            .collect();
        let of = |ready: bool, ips: &[String]| {
            let endpoints: Vec<(&str, bool, bool)> =
                ips.iter().map(|ip| (ip.as_str(), ready, false)).collect();
            slice(endpointslice::MANAGER, 80, &endpoints)
        };
        let slices = [of(false, &ips[..200]), of(true, &ips[200..])];
        let made = plan(&service(), &slices, None).unwrap();
        let subset = &made.subsets.as_ref().unwrap()[0];
        let count = |list: &Option<Vec<EndpointAddress>>| list.as_ref().map_or(0, Vec::len);
        assert_eq!(
            (count(&subset.addresses), count(&subset.not_ready_addresses)),
            (900, 100)
        );
        assert_eq!(
            made.metadata.annotations.as_ref().unwrap()[OVER_CAPACITY],
            "truncated"
        );
        let fewer = plan(&service(), &slices[1..], Some(&made)).unwrap();
        assert_eq!(fewer.metadata.annotations, None);
    }
}
