//! Applies NetworkPolicies, namespace labels and the identities of local pods to the pod network.

use crate::informers::Informers;
use crate::pod::bound::BoundPod;
use euston_client::Informer;
use euston_network::PodNet;
use euston_network::netpolicy::{NamedPort, PodIdentity, Protocol};
use euston_network::traffic::Workload;
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// A pod as policies see it.
pub(crate) fn identity(pod: &Pod, ip: IpAddr) -> PodIdentity {
    let meta = &pod.metadata;
    let containers = pod.spec.iter().flat_map(|spec| {
        let sidecars = spec.init_containers.iter().flatten();
        spec.containers.iter().chain(sidecars)
    });
    let ports = containers.flat_map(|container| container.ports.iter().flatten());
    let ports = ports.filter_map(|port| {
        Some(NamedPort {
            name: port.name.as_deref()?.into(),
            protocol: Protocol::from_api(port.protocol.as_deref())?,
            port: u16::try_from(port.container_port).ok()?,
        })
    });
    let name = (
        meta.namespace.as_deref().unwrap_or_default(),
        meta.name.as_deref().unwrap_or_default(),
    );
    PodIdentity::new(name, ip, meta.labels.iter().flatten(), ports.collect())
        .with_workload(Workload::of_pod(meta))
}

/// Tells the network when labels of this node's pods change.
pub(crate) fn follow_pods(net: Arc<PodNet>, pods: &Informer<BoundPod>) {
    pods.on_change(move |delta| {
        let (Some(old), Some(new)) = (delta.old, delta.new) else {
            return;
        };
        if old.labels() == new.labels() {
            return;
        }
        // The address is still assigned: the pod's worker sees the change after this handler.
        let ip = new.status().and_then(|status| status.pod_ip);
        let Some(ip) = ip.and_then(|ip| ip.parse().ok()) else {
            return;
        };
        let none = BTreeMap::new();
        let meta = &new.metadata;
        let name = (
            meta.namespace.as_deref().unwrap_or_default(),
            meta.name.as_deref().unwrap_or_default(),
        );
        let labels = new.labels().unwrap_or(&none);
        net.policies().relabel(name, ip, labels);
    });
}

/// Follows policies and namespaces. The handlers run on the informers' tasks and only touch tables in
/// memory.
pub(super) async fn follow(network: Arc<PodNet>, informers: Informers) {
    let (namespaces, policies) = (informers.namespaces, informers.policies);
    let net = network.clone();
    namespaces.on_change(move |delta| {
        let Some(name) = delta.latest().and_then(|one| one.metadata.name.as_deref()) else {
            return;
        };
        let labels = delta
            .new
            .map(|one| one.metadata.labels.clone().unwrap_or_default());
        net.policies().set_namespace(name, labels);
    });
    let net = network.clone();
    policies.on_change(move |delta| {
        let Some(latest) = delta.latest() else { return };
        let meta = &latest.metadata;
        let (Some(namespace), Some(name)) = (&meta.namespace, &meta.name) else {
            return;
        };
        let Some(policy) = delta.new else {
            return net.policies().remove(namespace, name);
        };
        if let Err(error) = net.policies().apply(policy) {
            tracing::error!(%namespace, %name, %error, "cannot parse a NetworkPolicy; its previous version stays in force");
        }
    });
    if namespaces.populated().await && policies.populated().await {
        network.policies().set_known(true);
    }
}
