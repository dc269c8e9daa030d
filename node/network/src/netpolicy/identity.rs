//! The identities that policies match: a pod with its labels, or an address outside the cluster.

use super::Protocol;
use crate::workload::Workload;
use ahash::RandomState;
use euston_shares::Tenant;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;

/// Precedes `KIND/NAME` of the workload in the wire form. Older nodes read it as a label that no selector can name.
const WORKLOAD_LABEL: &str = ",@workload=";

/// A port of a pod that has a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedPort {
    /// The name that a container gives it.
    pub name: Box<str>,
    /// Its protocol.
    pub protocol: Protocol,
    /// Its number.
    pub port: u16,
}

/// The attributes of a pod that policies match. Immutable: a label change creates a new identity.
#[derive(Clone)]
pub struct PodIdentity {
    /// Its namespace.
    pub namespace: Arc<str>,
    /// Its name, for messages.
    pub name: Arc<str>,
    /// Its address.
    pub ip: IpAddr,
    /// `key=value,key=value`, sorted by key. One string saves memory: a node has ten thousand
    /// identities and parses few.
    labels: Arc<str>,
    /// Named ports. Known only on the pod's own node, which is where they are needed.
    ports: Box<[NamedPort]>,
    hash: u64,
    /// For metrics and traces; policies ignore it.
    workload: Option<Workload>,
}

impl PodIdentity {
    /// A pod with these labels.
    pub fn new<'a>(
        (namespace, name): (&str, &str),
        ip: IpAddr,
        labels: impl IntoIterator<Item = (&'a String, &'a String)>,
        ports: Vec<NamedPort>,
    ) -> Self {
        let labels: BTreeMap<_, _> = labels.into_iter().collect();
        let mut text = String::new();
        for (key, value) in labels {
            if !text.is_empty() {
                text.push(',');
            }
            text.extend([key, "=", value]);
        }
        Self::of_parts((namespace, name), ip, &text, ports)
    }

    pub(crate) fn of_parts(
        (namespace, name): (&str, &str),
        ip: IpAddr,
        labels: &str,
        ports: Vec<NamedPort>,
    ) -> Self {
        let hasher = RandomState::with_seeds(1, 2, 3, 4);
        Self {
            hash: hasher.hash_one((namespace, ip, labels)),
            namespace: namespace.into(),
            name: name.into(),
            ip,
            labels: labels.into(),
            ports: ports.into(),
            workload: None,
        }
    }

    /// Sets the workload that its requests are counted for.
    pub fn with_workload(self, workload: Workload) -> Self {
        let workload = Some(workload);
        Self { workload, ..self }
    }

    pub(crate) fn workload(&self) -> Option<&Workload> {
        self.workload.as_ref()
    }

    /// The name of its ReplicaSet, if a Deployment owns that.
    pub(crate) fn replica_set(&self) -> Option<String> {
        let [_, "Deployment", name] = self.workload()?.parts() else {
            return None;
        };
        Some(format!(
            "{name}-{}",
            self.labels().get("pod-template-hash")?
        ))
    }

    /// Its labels.
    pub fn labels(&self) -> BTreeMap<String, String> {
        let pairs = self.labels.split(',').filter_map(|one| one.split_once('='));
        pairs
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect()
    }

    /// The number of the port that has this name.
    pub(super) fn port_named(&self, name: &str, protocol: Protocol) -> Option<u16> {
        let mut ports = self.ports.iter();
        let port = ports.find(|port| *port.name == *name && port.protocol == protocol)?;
        Some(port.port)
    }

    /// The name of this TCP port.
    pub(crate) fn tcp_port_name(&self, number: u16) -> Option<&str> {
        let mut ports = self.ports.iter();
        let port = ports.find(|port| port.port == number && port.protocol == Protocol::Tcp)?;
        Some(&port.name)
    }

    /// The same pod with other labels.
    pub(super) fn relabelled<'a>(
        &self,
        labels: impl IntoIterator<Item = (&'a String, &'a String)>,
    ) -> Self {
        let ports = self.ports.to_vec();
        Self {
            workload: self.workload.clone(),
            ..Self::new((&self.namespace, &self.name), self.ip, labels, ports)
        }
    }
}

impl PartialEq for PodIdentity {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash
            && self.ip == other.ip
            && self.namespace == other.namespace
            && self.labels == other.labels
            && self.name == other.name
            && self.ports == other.ports
    }
}

impl Eq for PodIdentity {}

impl Hash for PodIdentity {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

impl fmt::Debug for PodIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}/{} {} {}",
            self.namespace, self.name, self.ip, self.labels
        )
    }
}

/// One end of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Peer {
    /// A pod.
    Pod(Arc<PodIdentity>),
    /// A peer outside the pod network, such as a client of a node port or a server on the internet.
    Address(IpAddr),
    /// An external server, by the lower-case name that the pod used. If no policy allows the name,
    /// check its addresses next.
    Host(Arc<str>),
}

impl Peer {
    /// Its address, where that is known.
    pub fn ip(&self) -> Option<IpAddr> {
        match self {
            Self::Pod(pod) => Some(pod.ip),
            Self::Address(ip) => Some(*ip),
            Self::Host(_) => None,
        }
    }

    pub(crate) fn workload(&self) -> Option<&Workload> {
        match self {
            Self::Pod(pod) => pod.workload(),
            _ => None,
        }
    }

    /// The holder of its shares: a pod's workload, or the peer itself.
    pub(crate) fn tenant(&self) -> Tenant {
        match self {
            Self::Pod(pod) => {
                let name = pod.workload().map_or(&pod.name, |workload| &workload.text);
                Tenant::application(pod.namespace.clone(), name.clone())
            }
            Self::Address(ip) => Tenant::namespace(ip.to_string()),
            Self::Host(name) => Tenant::namespace(name.clone()),
        }
    }

    /// The holder of the shares for its traffic. An external client's traffic counts for its destination.
    pub(crate) fn tenant_or(&self, destination: impl FnOnce() -> Tenant) -> Tenant {
        match self {
            Self::Pod(_) => self.tenant(),
            _ => destination(),
        }
    }

    /// The form in which it travels between nodes.
    pub fn to_wire(&self) -> String {
        match self {
            Self::Pod(pod) => {
                let mut text = format!("{} {}/{} {}", pod.ip, pod.namespace, pod.name, pod.labels);
                if let Some([_, kind, name]) = pod.workload().map(Workload::parts) {
                    text.extend([WORKLOAD_LABEL, kind, "/", name]);
                }
                // A header value must not end with a space.
                text.trim_end().to_owned()
            }
            Self::Address(ip) => ip.to_string(),
            Self::Host(name) => name.to_string(),
        }
    }

    /// Reads that form; `None` for anything else.
    pub fn from_wire(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, ' ');
        let ip = parts.next()?.parse().ok()?;
        let Some(name) = parts.next() else {
            return Some(Self::Address(ip));
        };
        let labels = parts.next().unwrap_or_default();
        let (labels, workload) = labels.rsplit_once(WORKLOAD_LABEL).unwrap_or((labels, ""));
        let mut pod = PodIdentity::of_parts(name.split_once('/')?, ip, labels, Vec::new());
        let workload = workload.split_once('/');
        pod.workload =
            workload.and_then(|(kind, name)| Workload::checked(&pod.namespace, kind, name));
        Some(Self::Pod(Arc::new(pod)))
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pod(pod) => write!(f, "pod {}/{}", pod.namespace, pod.name),
            Self::Address(ip) => write!(f, "{ip}"),
            Self::Host(name) => write!(f, "{name}"),
        }
    }
}
