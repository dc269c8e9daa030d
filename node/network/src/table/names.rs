//! Resolves a host name for a pod.
//!
//! Follows <https://kubernetes.io/docs/concepts/services-networking/dns-pod-service/>, with
//! Kubernetes' search list (`NS.svc.cluster.local`, `svc.cluster.local`, `cluster.local`) and
//! `ndots:5`: cluster names come first, and other names are resolved outside.

use super::{Endpoint, Service, ServiceTable};
use crate::hostname::dashed;
use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The domain of the cluster.
pub const CLUSTER_DOMAIN: &str = "cluster.local";

/// The name of the node's own loopback interface, if [`ServiceTable::allow_host`] was called.
pub const HOST_NAME: &str = "host.euston.internal";
/// Its address for pods. Link-local, so it is otherwise denied.
pub(super) const HOST_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(169, 254, 0, 1));

/// The namespace and name of the Service in the URLs of Brokers. It resolves without an object.
const BROKER_SERVICE: (&str, &str) = ("knative-eventing", "broker-ingress");
/// Its address for pods.
pub(crate) const BROKER_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(169, 254, 0, 2));

/// The name server in pods' `/etc/resolv.conf`.
#[doc(hidden)]
pub const NAME_SERVER_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(169, 254, 0, 3));

/// What a name resolves to.
#[derive(Debug, Clone)]
pub enum Resolved {
    /// A Service, by its name.
    Service(Arc<Service>),
    /// The pods of a headless Service with one hostname: at least one, and rarely more. The ports
    /// of their addresses are not set.
    Pods(Vec<Arc<Endpoint>>),
    /// An address, written out or encoded in a pod's name.
    Ip(IpAddr),
    /// The pod itself.
    Loopback,
    /// Not a name of this cluster.
    Outside,
    /// A name in the cluster's domain that does not exist.
    Nothing,
}

impl Resolved {
    /// The addresses that a lookup returns. Empty for aliases and external names.
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        match self {
            Self::Service(service) if service.def.headless => {
                service.endpoints().addresses().iter().copied().collect()
            }
            Self::Service(service) => service.def.cluster_ips.clone(),
            Self::Pods(pods) => pods.iter().map(|pod| pod.addr.ip()).collect(),
            Self::Ip(ip) => vec![*ip],
            Self::Loopback => vec![IpAddr::V4(Ipv4Addr::LOCALHOST)],
            Self::Outside | Self::Nothing => Vec::new(),
        }
    }
}

impl ServiceTable {
    /// Lets pods reach the node's loopback interface as [`HOST_NAME`]. Only for a developer's own machine.
    pub fn allow_host(&self) {
        self.reaches_host.store(true, Ordering::Relaxed);
    }

    /// Whether [`Self::allow_host`] was called.
    pub fn reaches_host(&self) -> bool {
        self.reaches_host.load(Ordering::Relaxed)
    }

    /// The port on the node's loopback interface that an address stands for.
    pub(crate) fn on_host(&self, ip: IpAddr, port: u16) -> Option<SocketAddr> {
        (ip == HOST_ADDRESS && self.reaches_host()).then(|| (Ipv4Addr::LOCALHOST, port).into())
    }
}

/// Resolves `host` as a pod of `namespace` would. Brackets of IPv6 addresses, letter case and a
/// final dot do not matter.
pub fn resolve(table: &ServiceTable, namespace: &str, host: &str) -> Resolved {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    if let Ok(ip) = bare.parse::<IpAddr>() {
        return match ip.to_canonical() {
            ip if ip.is_loopback() => Resolved::Loopback,
            ip => Resolved::Ip(ip),
        };
    }
    let name: Cow<'_, str> = match host.strip_suffix('.').unwrap_or(host) {
        name if name.bytes().any(|b| b.is_ascii_uppercase()) => name.to_ascii_lowercase().into(),
        name => name.into(),
    };
    if name == "localhost" || name.ends_with(".localhost") {
        return Resolved::Loopback;
    }
    if name == HOST_NAME && table.reaches_host() {
        return Resolved::Ip(HOST_ADDRESS);
    }
    if let Some(inner) = name
        .strip_suffix(CLUSTER_DOMAIN)
        .and_then(|rest| rest.strip_suffix('.'))
    {
        return below_cluster_domain(table, inner).unwrap_or(Resolved::Nothing);
    }
    if let Some(found) = below_svc(table, &name, Some(namespace))
        .or_else(|| below_svc(table, &name, None))
        .or_else(|| below_cluster_domain(table, &name))
    {
        return found;
    }
    // Single labels and cluster suffixes are never resolved outside, where the host's search
    // domains could map them to anything.
    if !name.contains('.') || name.ends_with(".svc") {
        return Resolved::Nothing;
    }
    Resolved::Outside
}

/// `name.cluster.local`.
fn below_cluster_domain(table: &ServiceTable, name: &str) -> Option<Resolved> {
    if let Some(name) = name.strip_suffix(".svc") {
        return below_svc(table, name, None);
    }
    let (address, namespace) = name.strip_suffix(".pod")?.rsplit_once('.')?;
    if namespace.contains('.') {
        return None;
    }
    dashed(address).map(Resolved::Ip)
}

/// `name.svc.cluster.local`, or `name.NAMESPACE.svc.cluster.local` where one is given.
fn below_svc(table: &ServiceTable, name: &str, namespace: Option<&str>) -> Option<Resolved> {
    let (front, namespace) = match namespace {
        Some(namespace) => (name, namespace),
        None => name.rsplit_once('.')?,
    };
    match front.rsplit_once('.') {
        None => match table.by_name(namespace, front) {
            Some(service) => Some(Resolved::Service(service)),
            None => ((namespace, front) == BROKER_SERVICE).then_some(Resolved::Ip(BROKER_ADDRESS)),
        },
        Some((hostname, service)) if !hostname.contains('.') => {
            let service = table.by_name(namespace, service)?;
            let pods = service.by_hostname(hostname);
            (!pods.is_empty()).then_some(Resolved::Pods(pods))
        }
        Some(_) => None,
    }
}
