//! Automatic topology-aware routing (`service.kubernetes.io/topology-mode: Auto`). Does no I/O.
//!
//! A zone's share of the traffic is assumed to equal its share of the CPUs. If any zone has too few
//! pods for its share, they would be overloaded, so no hints are set. Follows
//! <https://kubernetes.io/docs/concepts/services-networking/topology-aware-routing/>, except that
//! endpoints are never assigned to another zone.

use std::collections::BTreeMap;
use std::sync::Arc;

use euston_api::quantity::parse_milli;
use k8s_openapi::api::core::v1::{Node, Pod, Service};

use super::zone;
use crate::pods;

/// The annotation, and its name before Kubernetes 1.27.
const MODE: [&str; 2] = [
    "service.kubernetes.io/topology-mode",
    "service.kubernetes.io/topology-aware-hints",
];
/// The fraction by which a pod's load may exceed its share, as in Kubernetes.
const OVERLOAD_MAX: f64 = 0.2;

/// Whether the Service's topology mode is `Auto`.
pub(super) fn is_auto(service: &Service) -> bool {
    let annotations = service.metadata.annotations.as_ref();
    let mut modes = MODE.iter().filter_map(|name| annotations?.get(*name));
    modes.any(|mode| mode.eq_ignore_ascii_case("auto"))
}

/// A copy of the Service with the `trafficDistribution` that `Auto` currently resolves to.
pub(super) fn decided(service: &Service, pods: &[Arc<Pod>], nodes: &[Arc<Node>]) -> Service {
    let mut service = service.clone();
    let near = is_fair(pods, nodes).then(|| "PreferSameZone".to_owned());
    service.spec.get_or_insert_default().traffic_distribution = near;
    service
}

/// Whether every zone has enough serving pods for its share of the CPUs.
fn is_fair(pods: &[Arc<Pod>], nodes: &[Arc<Node>]) -> bool {
    let mut zones: BTreeMap<&str, (f64, f64)> = BTreeMap::new();
    let mut homes: BTreeMap<&str, &str> = BTreeMap::new();
    for node in nodes {
        let capacity = node.status.as_ref().and_then(|s| s.allocatable.as_ref());
        let cpus = capacity.and_then(|all| parse_milli(all.get("cpu")?));
        // Traffic from this node cannot be attributed to a zone.
        let (Some(zone), Some(cpus)) = (zone(node), cpus) else {
            return false;
        };
        zones.entry(zone).or_default().0 += cpus as f64;
        homes.extend(node.metadata.name.as_deref().map(|name| (name, &**zone)));
    }
    for pod in pods {
        let serves = pods::is_ready(pod) && !pods::is_terminating(pod);
        let zone = pods::node_name(pod).and_then(|node| homes.get(node));
        if let Some((_, there)) = zone
            .filter(|_| serves)
            .and_then(|zone| zones.get_mut(*zone))
        {
            *there += 1.0;
        }
    }
    let (cpus, there) = zones
        .values()
        .fold((0.0, 0.0), |sum, zone| (sum.0 + zone.0, sum.1 + zone.1));
    let fits = |zone: &(f64, f64)| zone.0 / cpus * there <= zone.1 * (1.0 + OVERLOAD_MAX);
    zones.len() > 1 && there > 0.0 && zones.values().all(fits)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::tests::pod;
    use serde_json::json;

    /// Each node is given as (zone, CPUs, number of pods).
    fn check(nodes: &[(&str, u32, usize)], expect: bool) {
        let mut pods = Vec::new();
        let nodes = nodes
            .iter()
            .enumerate()
            .map(|(number, (zone, cpus, count))| {
                let name = format!("n{number}");
                for _ in 0..*count {
                    let mut pod = pod("web", true);
                    pod.spec.get_or_insert_default().node_name = Some(name.clone());
                    pods.push(Arc::new(pod));
                }
                let labels = match *zone {
                    "" => json!({}),
                    zone => json!({"topology.kubernetes.io/zone": zone}),
                };
                let node = json!({"metadata": {"name": name, "labels": labels},
                "status": {"allocatable": {"cpu": cpus.to_string()}}});
                Arc::new(serde_json::from_value(node).unwrap())
            });
        let nodes: Vec<Arc<Node>> = nodes.collect();
        assert_eq!(is_fair(&pods, &nodes), expect, "{nodes:?}");
    }

    #[test]
    fn calls_stay_in_their_zone_where_it_has_pods_enough() {
        check(&[("east", 4, 3), ("west", 4, 3)], true);
        check(&[("east", 4, 3), ("west", 2, 1), ("west", 2, 2)], true);
        check(&[("east", 8, 6), ("west", 4, 3)], true);
        check(&[("east", 4, 5), ("west", 4, 1)], false);
        check(&[("east", 4, 3), ("west", 4, 0)], false);
        check(&[("east", 4, 3), ("", 4, 3)], false);
        check(&[("east", 4, 3)], false);
        check(&[("east", 4, 0), ("west", 4, 0)], false);
        check(&[], false);
    }

    #[test]
    fn the_annotation_asks_for_it() {
        for (annotations, expect) in [
            (json!({"service.kubernetes.io/topology-mode": "Auto"}), true),
            (
                json!({"service.kubernetes.io/topology-aware-hints": "auto"}),
                true,
            ),
            (
                json!({"service.kubernetes.io/topology-mode": "Disabled"}),
                false,
            ),
            (json!(null), false),
        ] {
            let service = json!({"metadata": {"annotations": annotations}});
            let service = serde_json::from_value(service).unwrap();
            assert_eq!(is_auto(&service), expect, "{annotations}");
        }
    }
}
