//! What the table keeps of a Service and an EndpointSlice: the decoded, checked part.

use crate::cidr::Cidr;
use crate::protocol::BackendProtocol;
use crate::standby::SetKey;
use euston_api::canary;
use euston_api::exposure::{self, CLOUD_FINALIZER};
use euston_api::scaling::{ANSWERED_BY, REQUESTS_AT_ONCE, SCALED_BY};
use euston_api::split::{self, SPLIT};
use euston_api::standby;
use k8s_openapi::api::core::v1::{Service as ApiService, ServiceSpec};
use k8s_openapi::api::discovery::v1::{EndpointHints, EndpointSlice as ApiSlice};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The label of a slice that names its Service.
const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";
/// On a Service, the names or numbers of the ports on which nodes read HTTP.
const HTTP_PORTS: &str = "euston.dev/http-ports";
/// The API's default timeout of session affinity.
const AFFINITY_SECONDS: u64 = 10_800;

/// A port of a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortDef {
    /// Its name; empty where the Service has one unnamed port. Slices refer to it.
    pub name: Box<str>,
    /// The port of the ClusterIP.
    pub port: u16,
    /// The port of every node, if the Service has one.
    pub node_port: Option<u16>,
    /// Whether it is for datagrams.
    pub udp: bool,
    /// The same as `port`, on every node, where the Service is of type LoadBalancer: the nodes are the load balancer.
    pub host_port: Option<u16>,
    /// The only address of nodes that `host_port` is for, if there is one.
    pub host_ip: Option<IpAddr>,
    /// The HTTP version of its endpoints, from `appProtocol` or else its name.
    pub protocol: Option<BackendProtocol>,
}

/// The part of a Service that routing depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceDef {
    /// Its namespace.
    pub namespace: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
    /// Its UID; empty for a pod's host ports.
    pub uid: Box<str>,
    /// The creation time in Unix seconds. If two Services claim a node port, the older one wins.
    pub created: i64,
    /// Its virtual addresses; none when headless or of type ExternalName.
    pub cluster_ips: Vec<IpAddr>,
    /// Its `externalIPs`. They are served on the nodes that have them, and for every pod.
    pub external_ips: Vec<IpAddr>,
    /// The allowed external clients (`loadBalancerSourceRanges`); `None` allows all.
    pub sources: Option<Box<[Cidr]>>,
    /// `clusterIP: None`: its name resolves to the pods.
    pub headless: bool,
    /// The name it is an alias of, for the type ExternalName.
    pub external_name: Option<Box<str>>,
    /// Its ports for TCP and UDP.
    pub ports: Vec<PortDef>,
    /// The port on which load balancers check whether a node has its pods (`healthCheckNodePort`).
    pub health_port: Option<u16>,
    /// `internalTrafficPolicy: Local`: calls from pods stay on their node.
    pub internal_local: bool,
    /// `externalTrafficPolicy: Local`: calls to a node port stay on that node.
    pub external_local: bool,
    /// It scales with its requests, which are therefore counted and held.
    pub scales: bool,
    /// The ReplicaSet whose warm standby may serve it.
    pub answered_by: Option<SetKey>,
    /// The addresses of the warm standbys that have a grant.
    pub standbys: Box<[IpAddr]>,
    /// The limit on concurrent requests per pod, if any.
    pub at_once: Option<usize>,
    /// The Services that its requests go to, and their shares; none for one that has pods of its own.
    pub split: Vec<(Box<str>, u32)>,
    /// The idle timeout of `sessionAffinity: ClientIP`.
    pub affinity: Option<Duration>,
}

impl ServiceDef {
    /// One with a name and nothing else.
    pub(super) fn bare(namespace: Arc<str>, name: Arc<str>) -> Self {
        Self {
            namespace,
            name,
            uid: Box::default(),
            created: 0,
            cluster_ips: Vec::new(),
            external_ips: Vec::new(),
            sources: None,
            headless: false,
            external_name: None,
            ports: Vec::new(),
            health_port: None,
            internal_local: false,
            external_local: false,
            scales: false,
            answered_by: None,
            standbys: Box::default(),
            at_once: None,
            split: Vec::new(),
            affinity: None,
        }
    }

    /// Reads a Service; `None` for one without a name, which no API server stores.
    pub fn from_api(service: &ApiService) -> Option<Self> {
        let spec = service.spec.as_ref()?;
        let kind = spec.type_.as_deref().unwrap_or("ClusterIP");
        let cluster_ip = spec.cluster_ip.as_deref().unwrap_or_default();
        let cluster_ips = match spec.cluster_ips.as_deref() {
            Some(ips) if !ips.is_empty() => addresses(ips),
            _ => cluster_ip.parse().into_iter().collect(),
        };
        let annotations = service.metadata.annotations.as_ref();
        let annotation = |name: &str| annotations?.get(name).map(String::as_str);
        let exposes_nodes = matches!(kind, "NodePort" | "LoadBalancer");
        // A class selects another load balancer implementation.
        let balances = kind == "LoadBalancer" && spec.load_balancer_class.is_none();
        let is_restricted = exposure::service_restrictions(service).next().is_some();
        let created = service.metadata.creation_timestamp.as_ref();
        let namespace: Arc<str> = service.metadata.namespace.as_deref()?.into();
        let ports = spec
            .ports
            .iter()
            .flatten()
            .filter_map(|port| {
                let udp = is_udp(port.protocol.as_deref())?;
                let name = port.name.as_deref().unwrap_or_default();
                Some(PortDef {
                    name: name.into(),
                    protocol: match &port.app_protocol {
                        Some(value) => BackendProtocol::from_app_protocol(value),
                        None => BackendProtocol::from_port_name(name),
                    },
                    port: u16::try_from(port.port).ok()?,
                    host_port: u16::try_from(port.port)
                        .ok()
                        .filter(|_| balances && !is_restricted),
                    host_ip: None,
                    node_port: port
                        .node_port
                        .filter(|_| exposes_nodes)
                        .and_then(|port| u16::try_from(port).ok())
                        .filter(|port| *port != 0),
                    udp,
                })
            })
            .collect();
        Some(Self {
            answered_by: annotation(ANSWERED_BY).map(|set| (namespace.clone(), set.into())),
            standbys: annotation(standby::ADDRESSES)
                .into_iter()
                .flat_map(|list| list.split(','))
                .filter_map(|ip| ip.parse().ok())
                .collect(),
            at_once: annotation(REQUESTS_AT_ONCE)
                .and_then(|text| text.parse().ok())
                .filter(|most| *most > 0),
            namespace,
            name: service.metadata.name.as_deref()?.into(),
            uid: service.metadata.uid.as_deref().unwrap_or_default().into(),
            created: created.map_or(0, |time| time.0.as_second()),
            cluster_ips,
            headless: cluster_ip == "None",
            // Another load balancer enforces the ranges itself, and may connect from its own
            // address.
            sources: balances.then(|| sources(service, is_restricted)).flatten(),
            external_ips: match kind == "ExternalName" || cluster_ip == "None" {
                true => Vec::new(),
                false => addresses(spec.external_ips.as_deref().unwrap_or_default()),
            },
            external_name: (kind == "ExternalName")
                .then(|| spec.external_name.as_deref().map(Box::from))
                .flatten(),
            ports,
            health_port: spec
                .health_check_node_port
                .and_then(|port| u16::try_from(port).ok())
                .filter(|port| *port != 0),
            internal_local: spec.internal_traffic_policy.as_deref() == Some("Local"),
            external_local: spec.external_traffic_policy.as_deref() == Some("Local"),
            scales: annotation(SCALED_BY).is_some(),
            // An invalid split is treated as empty, which leaves the Service without endpoints.
            split: annotation(SPLIT)
                .and_then(|text| split::read(text).ok())
                .unwrap_or_default(),
            affinity: affinity(spec),
        })
    }
}

impl ServiceDef {
    /// The positions of the ports that [`HTTP_PORTS`] lists.
    pub(super) fn http_ports(&self, service: &ApiService) -> Box<[usize]> {
        let annotations = service.metadata.annotations.as_ref();
        let list = annotations
            .and_then(|all| all.get(HTTP_PORTS))
            .map_or("", String::as_str);
        let entries = list.split(',').map(str::trim).filter(|one| !one.is_empty());
        let is_listed = |port: &PortDef| {
            entries
                .clone()
                .any(|one| *one == *port.name || one.parse() == Ok(port.port))
        };
        (0..self.ports.len())
            .filter(|index| is_listed(&self.ports[*index]))
            .collect()
    }

    /// The HTTP version that the port with this number declares.
    pub(crate) fn protocol_of(&self, number: u16) -> Option<BackendProtocol> {
        let mut ports = self.ports.iter();
        ports
            .find(|port| port.port == number && !port.udp)?
            .protocol
    }

    /// Whether a client outside the cluster is allowed.
    pub(crate) fn admits(&self, client: IpAddr) -> bool {
        let among = |all: &[Cidr]| all.iter().any(|range| range.contains(client));
        self.sources.as_deref().is_none_or(among)
    }
}

/// A restriction that only a vendor's load balancer can enforce allows no client, unless a cloud serves the Service.
fn sources(service: &ApiService, is_restricted: bool) -> Option<Box<[Cidr]>> {
    let mut finalizers = service.metadata.finalizers.iter().flatten();
    if is_restricted && !finalizers.any(|one| one == CLOUD_FINALIZER) {
        return Some(Box::default());
    }
    let ranges = exposure::source_ranges(service);
    // An invalid range matches no client.
    (!ranges.is_empty()).then(|| ranges.iter().filter_map(|one| one.parse().ok()).collect())
}

fn addresses(all: &[String]) -> Vec<IpAddr> {
    all.iter().filter_map(|ip| ip.parse().ok()).collect()
}

fn affinity(spec: &ServiceSpec) -> Option<Duration> {
    if spec.session_affinity.as_deref() != Some("ClientIP") {
        return None;
    }
    let config = spec.session_affinity_config.as_ref();
    let seconds = config.and_then(|config| config.client_ip.as_ref()?.timeout_seconds);
    let seconds = seconds.and_then(|seconds| u64::try_from(seconds).ok());
    Some(Duration::from_secs(seconds.unwrap_or(AFFINITY_SECONDS)))
}

/// Whether a port is for datagrams; `None` for protocols that no guest speaks (SCTP).
fn is_udp(protocol: Option<&str>) -> Option<bool> {
    match protocol.unwrap_or("TCP") {
        "TCP" => Some(false),
        "UDP" => Some(true),
        _ => None,
    }
}

/// One backend of a slice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backend {
    /// Its address.
    pub ip: IpAddr,
    /// The node it runs on, where known.
    pub node: Option<Arc<str>>,
    /// The pod's hostname, if it has a DNS name of its own.
    pub hostname: Option<Box<str>>,
    /// Whether it is a pod, rather than a program on some host.
    pub is_pod: bool,
    /// Wants new requests.
    pub ready: bool,
    /// Terminating, but still serving.
    pub leaving: bool,
    /// Serving, but not ready: during a rollout check, the canary.
    pub held_back: bool,
    /// Its topology hints.
    pub hints: Hints,
}

/// The nodes and zones that should use an endpoint (`hints`).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hints {
    /// Names of nodes.
    pub nodes: Box<[Box<str>]>,
    /// Names of zones.
    pub zones: Box<[Box<str>]>,
}

impl Hints {
    fn from_api(hints: Option<&EndpointHints>) -> Self {
        let Some(hints) = hints else {
            return Self::default();
        };
        let nodes = hints.for_nodes.iter().flatten();
        let zones = hints.for_zones.iter().flatten();
        Self {
            nodes: nodes.map(|node| node.name.as_str().into()).collect(),
            zones: zones.map(|zone| zone.name.as_str().into()).collect(),
        }
    }
}

/// The part of an EndpointSlice that routing depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SliceDef {
    /// Its namespace, which is also the Service's.
    pub namespace: Arc<str>,
    /// Its own name.
    pub name: Arc<str>,
    /// The Service it belongs to.
    pub service: Arc<str>,
    /// Name and number of its ports for TCP and UDP; a Service's ports have one name each, whatever their protocol.
    pub ports: Vec<(Box<str>, u16)>,
    /// Its backends.
    pub backends: Vec<Backend>,
    /// This node created it for one of its pods, ahead of the API.
    pub is_early: bool,
    /// The annotation [`canary::SLICE`].
    pub rollout: Option<Box<str>>,
}

impl SliceDef {
    /// The annotation [`canary::SLICE`] of a Service's slices. While they disagree, a running check takes precedence.
    pub(super) fn rollout_of<'a>(slices: impl Iterator<Item = &'a Self>) -> Option<&'a str> {
        slices.filter_map(|slice| slice.rollout.as_deref()).max()
    }

    /// Reads a slice; `None` for one that belongs to no Service.
    ///
    /// An absent `ready` means ready, and an absent `serving` means the same as `ready`, as
    /// <https://kubernetes.io/docs/concepts/services-networking/endpoint-slices/> has it.
    pub fn from_api(slice: &ApiSlice) -> Option<Self> {
        let labels = slice.metadata.labels.as_ref()?;
        let backends = slice
            .endpoints
            .iter()
            .flatten()
            // A name such as `169.254.169.254` would parse as an address that validation rejects.
            .filter(|_| slice.address_type != "FQDN")
            .filter_map(|endpoint| {
                let conditions = endpoint.conditions.as_ref();
                let ready = conditions.and_then(|c| c.ready).unwrap_or(true);
                let serving = conditions.and_then(|c| c.serving).unwrap_or(ready);
                let terminating = conditions.and_then(|c| c.terminating).unwrap_or(false);
                Some(Backend {
                    ip: endpoint.addresses.first()?.parse().ok()?,
                    node: endpoint.node_name.as_deref().map(Arc::from),
                    hostname: endpoint.hostname.as_deref().map(Box::from),
                    is_pod: endpoint
                        .target_ref
                        .as_ref()
                        .is_some_and(|target| target.kind.as_deref() == Some("Pod")),
                    ready,
                    leaving: serving && terminating,
                    held_back: serving && !terminating && !ready,
                    hints: Hints::from_api(endpoint.hints.as_ref()),
                })
            })
            .collect();
        let ports = slice
            .ports
            .iter()
            .flatten()
            .filter_map(|port| {
                is_udp(port.protocol.as_deref())?;
                Some((
                    port.name.as_deref().unwrap_or_default().into(),
                    u16::try_from(port.port?).ok()?,
                ))
            })
            .collect();
        Some(Self {
            namespace: slice.metadata.namespace.as_deref()?.into(),
            name: slice.metadata.name.as_deref()?.into(),
            service: labels.get(SERVICE_NAME_LABEL)?.as_str().into(),
            ports,
            backends,
            is_early: false,
            rollout: (slice.metadata.annotations.as_ref())
                .and_then(|all| all.get(canary::SLICE))
                .map(|id| id.as_str().into()),
        })
    }
}

/// A port of a Service, as an Ingress names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PortRef {
    /// By its number.
    Number(u16),
    /// By its name.
    Name(Box<str>),
}

impl std::fmt::Display for PortRef {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{number}"),
            Self::Name(name) => write!(f, "{name:?}"),
        }
    }
}
