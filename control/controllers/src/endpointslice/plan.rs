//! Computes a Service's endpoints from its selected pods. Does no I/O.
//!
//! Follows `k8s.io/endpointslice` (the EndpointSlice controller's reconciler).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use euston_api::labels::{ENDPOINT_SLICE_MANAGED_BY, SERVICE_NAME};
use euston_release::application;
use euston_release::commands::COMMAND;
use k8s_openapi::api::core::v1::{ObjectReference, Pod, Service, ServicePort};
use k8s_openapi::api::discovery::v1::{
    Endpoint, EndpointConditions, EndpointHints, EndpointSlice, ForNode, ForZone,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::canaries::Canaries;
use super::slices::{Frame, Groups, Plan, PortKey, arrange, identity};
use crate::claim::controller_reference;
use crate::pods;

/// The `managed-by` label of these slices, which distinguishes them from user-managed ones.
pub(crate) const MANAGER: &str = "endpointslice-controller.k8s.io";
pub(crate) const HEADLESS: &str = "service.kubernetes.io/headless";

/// Whether this controller manages the Service's endpoints.
pub(super) fn is_managed(service: &Service) -> bool {
    let Some(spec) = &service.spec else {
        return false;
    };
    spec.type_.as_deref() != Some("ExternalName")
        && spec
            .selector
            .as_ref()
            .is_some_and(|selector| !selector.is_empty())
}

/// The labels in the Service's selector.
pub(super) fn selector(service: &Service) -> impl Iterator<Item = (&String, &String)> {
    let specs = service.spec.iter();
    specs.flat_map(|spec| spec.selector.iter().flatten())
}

/// Whether the service selects pods with these labels.
pub(super) fn selects(service: &Service, labels: &BTreeMap<String, String>) -> bool {
    is_managed(service)
        && !labels.contains_key(COMMAND)
        && selector(service).all(|(name, value)| labels.get(name) == Some(value))
}

/// Maps a node name to its zone.
pub(super) type Zones<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Compares the endpoints of the selected `pods` with the `existing` slices.
pub(super) fn plan(
    service: &Service,
    pods: &[Arc<Pod>],
    zones: Zones<'_>,
    canaries: &Canaries<'_>,
    existing: &[Arc<EndpointSlice>],
) -> Plan {
    if service.metadata.deletion_timestamp.is_some() {
        return Plan::default();
    }
    let frame = Frame {
        base: service.metadata.name.as_deref().unwrap_or_default(),
        namespace: service.metadata.namespace.as_deref(),
        labels: slice_labels(service),
        owner: Some(controller_reference(service)),
        rollout: canaries.annotation.as_deref(),
        private: application(&service.metadata)
            .and_then(|_| super::private::annotation(pods, existing)),
    };
    let (groups, placeholder) = if is_managed(service) {
        let family = families(service).swap_remove(0);
        (wanted(service, pods, zones, canaries), Some(family))
    } else {
        (Groups::new(), None)
    };
    arrange(&frame, groups, existing, placeholder)
}

fn slice_labels(service: &Service) -> BTreeMap<String, String> {
    let mut labels = service.metadata.labels.clone().unwrap_or_default();
    labels.remove(HEADLESS);
    if is_headless(service) {
        labels.insert(HEADLESS.to_owned(), String::new());
    }
    labels.insert(
        SERVICE_NAME.to_owned(),
        service.metadata.name.clone().unwrap_or_default(),
    );
    labels.insert(ENDPOINT_SLICE_MANAGED_BY.to_owned(), MANAGER.to_owned());
    labels
}

pub(crate) fn is_headless(service: &Service) -> bool {
    service
        .spec
        .as_ref()
        .and_then(|spec| spec.cluster_ip.as_deref())
        == Some("None")
}

/// The service's address families; at least one.
pub(crate) fn families(service: &Service) -> Vec<String> {
    let named = service
        .spec
        .as_ref()
        .and_then(|spec| spec.ip_families.clone())
        .unwrap_or_default();
    if !named.is_empty() {
        return named;
    }
    let v6 = service
        .spec
        .as_ref()
        .and_then(|spec| spec.cluster_ip.as_deref())
        .is_some_and(|ip| ip.contains(':'));
    vec![if v6 { "IPv6" } else { "IPv4" }.to_owned()]
}

fn wanted(
    service: &Service,
    pods: &[Arc<Pod>],
    zones: Zones<'_>,
    canaries: &Canaries<'_>,
) -> Groups {
    let mut groups = Groups::new();
    let families = families(service);
    let none = Vec::new();
    let ports = service
        .spec
        .as_ref()
        .and_then(|spec| spec.ports.as_ref())
        .unwrap_or(&none);
    for pod in pods.iter().filter(|pod| !pods::is_finished(pod)) {
        let mut keys: Vec<PortKey> = ports
            .iter()
            .filter_map(|port| {
                Some((
                    port.name.clone().unwrap_or_default(),
                    protocol(port).to_owned(),
                    Some(target(port, pod)?),
                    port.app_protocol.clone(),
                ))
            })
            .collect();
        keys.sort();
        for family in &families {
            if let Some(address) = address(pod, family) {
                let mut endpoint = endpoint(service, pod, zones, address);
                canaries.hold_back(pod, &mut endpoint);
                groups
                    .entry((family.clone(), keys.clone()))
                    .or_default()
                    .insert(identity(&endpoint), endpoint);
            }
        }
    }
    groups
}

fn protocol(port: &ServicePort) -> &str {
    port.protocol.as_deref().unwrap_or("TCP")
}

/// Resolves a Service port's `targetPort`, which is a number or the name of a container port.
fn target(port: &ServicePort, pod: &Pod) -> Option<i32> {
    match &port.target_port {
        None => Some(port.port),
        Some(IntOrString::Int(0)) => Some(port.port),
        Some(IntOrString::Int(number)) => Some(*number),
        Some(IntOrString::String(name)) => {
            let spec = pod.spec.as_ref()?;
            let sidecars = spec
                .init_containers
                .iter()
                .flatten()
                .filter(|c| c.restart_policy.as_deref() == Some("Always"));
            let declared = spec
                .containers
                .iter()
                .chain(sidecars)
                .flat_map(|container| container.ports.iter().flatten());
            declared
                .filter(|declared| declared.protocol.as_deref().unwrap_or("TCP") == protocol(port))
                .find(|declared| declared.name.as_deref() == Some(name))
                .map(|declared| declared.container_port)
        }
    }
}

fn address(pod: &Pod, family: &str) -> Option<String> {
    let status = pod.status.as_ref()?;
    let listed = status.pod_ips.iter().flatten().map(|ip| ip.ip.as_str());
    listed
        .chain(status.pod_ip.as_deref())
        .find(|ip| match ip.parse::<IpAddr>() {
            Ok(ip) => ip.is_ipv4() == (family == "IPv4"),
            Err(_) => false,
        })
        .map(str::to_owned)
}

fn endpoint(service: &Service, pod: &Pod, zones: Zones<'_>, address: String) -> Endpoint {
    let spec = service.spec.as_ref();
    let serving = pods::is_ready(pod);
    let terminating = pods::is_terminating(pod);
    let unready_too = spec.is_some_and(|spec| spec.publish_not_ready_addresses == Some(true));
    let pod_spec = pod.spec.as_ref();
    let subdomain = pod_spec.and_then(|spec| spec.subdomain.as_deref());
    let named = subdomain.is_some() && subdomain == service.metadata.name.as_deref();
    let ready = unready_too || (serving && !terminating);
    let node_name = pods::node_name(pod).map(str::to_owned);
    let zone = node_name.as_deref().and_then(zones);
    let distribution = spec.and_then(|spec| spec.traffic_distribution.as_deref());
    Endpoint {
        addresses: vec![address],
        conditions: Some(EndpointConditions {
            ready: Some(ready),
            serving: Some(serving),
            terminating: Some(terminating),
        }),
        hostname: pod_spec
            .and_then(|spec| spec.hostname.clone())
            .filter(|hostname| named && !hostname.is_empty()),
        hints: hints(distribution, zone.as_deref(), node_name.as_deref()).filter(|_| ready),
        node_name,
        zone,
        target_ref: Some(ObjectReference {
            kind: Some("Pod".to_owned()),
            namespace: pod.metadata.namespace.clone(),
            name: pod.metadata.name.clone(),
            uid: pod.metadata.uid.clone(),
            ..ObjectReference::default()
        }),
        ..Endpoint::default()
    }
}

/// The topology hints of an endpoint: its zone, and also its node for `PreferSameNode`.
fn hints(
    distribution: Option<&str>,
    zone: Option<&str>,
    node: Option<&str>,
) -> Option<EndpointHints> {
    let node = match distribution? {
        "PreferClose" | "PreferSameZone" => None,
        "PreferSameNode" => node,
        _ => return None,
    };
    let for_zone = |name: &str| {
        let name = name.to_owned();
        vec![ForZone { name }]
    };
    let for_node = |name: &str| {
        let name = name.to_owned();
        vec![ForNode { name }]
    };
    (zone.is_some() || node.is_some()).then(|| EndpointHints {
        for_zones: zone.map(for_zone),
        for_nodes: node.map(for_node),
    })
}
