//! The ports of nodes: which Service has which, and which of them lead to a pod that asks for it (`hostPort`).

use super::{Backend, Hints, PortDef, Service, ServiceDef, ServiceTable, SliceDef, Writer};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio::sync::watch;

/// What a port of a node is for. Two Services may have one number for different uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Use {
    Connections,
    Datagrams,
    /// Balancers in front of the nodes ask there whether a node has pods of the Service.
    Health,
}

impl Use {
    fn of(udp: bool) -> Self {
        match udp {
            true => Self::Datagrams,
            false => Self::Connections,
        }
    }
}

/// A port of nodes: at one address, on whichever node that is, or at all that every node has.
pub(crate) type NodePort = (Option<IpAddr>, u16, Use);

/// What a node serves at.
#[derive(Debug)]
pub(super) struct Own {
    addresses: Box<[IpAddr]>,
    gates: Box<[u16]>,
}

/// The order in which Services get a port that several want: node ports, which are nobody else's, before ports of load
/// balancers, then the oldest.
pub(super) type Claim = (bool, i64, Arc<str>, Arc<str>);

/// A port of this node that a pod of it asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPort {
    /// The node's address that it is for (`hostIP`); all unless given.
    pub at: Option<IpAddr>,
    /// The port of the node.
    pub port: u16,
    /// The port of the pod.
    pub to: u16,
    /// Whether it is for datagrams.
    pub udp: bool,
}

/// The claims of a Service on ports of nodes, with the position of its port behind each.
fn claims(service: &Service) -> Vec<(NodePort, usize, Claim)> {
    let def = &service.def;
    let claim = |late| (late, def.created, def.namespace.clone(), def.name.clone());
    let mut all = Vec::new();
    for (position, port) in def.ports.iter().enumerate() {
        let purpose = Use::of(port.udp);
        if let Some(number) = port.node_port {
            all.push(((None, number, purpose), position, claim(false)));
        }
        if let Some(number) = port.host_port {
            all.push(((port.host_ip, number, purpose), position, claim(true)));
        }
        let external = def.external_ips.iter();
        all.extend(external.map(|ip| ((Some(*ip), port.port, purpose), position, claim(true))));
    }
    let health = def.health_port;
    all.extend(health.map(|port| ((None, port, Use::Health), 0, claim(false))));
    all
}

impl Writer {
    /// Puts the claims of one Service in the place of another's; the ports that they are about.
    pub(super) fn claim(
        &mut self,
        old: Option<&Service>,
        new: Option<&Arc<Service>>,
    ) -> Vec<NodePort> {
        let mut ports = Vec::new();
        for (port, _, claim) in old.map(claims).unwrap_or_default() {
            if let Some(all) = self.claims.get_mut(&port) {
                all.remove(&claim);
                if all.is_empty() {
                    self.claims.remove(&port);
                }
            }
            ports.push(port);
        }
        if let Some(new) = new {
            for (port, position, claim) in claims(new) {
                let all = self.claims.entry(port).or_default();
                all.insert(claim, (new.clone(), position));
                ports.push(port);
            }
        }
        ports.sort_unstable();
        ports.dedup();
        ports
    }
}

impl ServiceTable {
    /// The Service that has a port of every node for connections, and which of its ports that is.
    pub fn by_node_port(&self, port: u16) -> Option<(Arc<Service>, usize)> {
        self.behind(&(None, port, Use::Connections))
    }

    /// The same of a port at one address, or for something else.
    pub(crate) fn behind(&self, port: &NodePort) -> Option<(Arc<Service>, usize)> {
        self.index.load().by_node_port.get(port).cloned()
    }

    /// Who is behind a port at an address of this node.
    pub(crate) fn at(&self, at: SocketAddr, purpose: Use) -> Option<(Arc<Service>, usize)> {
        let index = self.index.load();
        let ports = &index.by_node_port;
        let here = ports.get(&(Some(at.ip()), at.port(), purpose));
        here.or_else(|| ports.get(&(None, at.port(), purpose)))
            .cloned()
    }

    /// Who is behind an address that is neither a pod's nor a Service's own, as a pod of this node sees it: an external
    /// address of a Service, or a port of this very node. As with kube-proxy, the way there does not leave the node.
    pub(crate) fn published(&self, to: SocketAddr, purpose: Use) -> Option<(Arc<Service>, usize)> {
        match self.own.get() {
            Some(own) if own.addresses.contains(&to.ip()) => {
                // There Ingresses come first.
                let is_gate = purpose == Use::Connections && own.gates.contains(&to.port());
                self.at(to, purpose).filter(|_| !is_gate)
            }
            _ => self.behind(&(Some(to.ip()), to.port(), purpose)),
        }
    }

    /// Takes note of the node's own addresses, and of the gateway's ports there. Once: a node keeps them until it starts
    /// again.
    pub(crate) fn set_own(&self, addresses: &[IpAddr], gates: &[u16]) {
        let _ = self.own.set(Own {
            addresses: addresses.into(),
            gates: gates.into(),
        });
    }

    /// Every port of nodes in use for connections.
    pub fn node_ports(&self) -> Vec<u16> {
        let all = self.all_node_ports().into_iter();
        all.filter(|(_, _, purpose)| *purpose == Use::Connections)
            .map(|(_, port, _)| port)
            .collect()
    }

    /// Every port of nodes in use, where, and what for.
    pub(crate) fn all_node_ports(&self) -> Vec<NodePort> {
        self.index.load().by_node_port.keys().copied().collect()
    }

    /// Tells when the set of node ports has changed.
    pub fn watch_node_ports(&self) -> watch::Receiver<u64> {
        self.node_ports.subscribe()
    }

    /// Has ports of this node lead to a pod of it, which was created at `created` (seconds of Unix time).
    pub fn open_host_ports(&self, pod: IpAddr, created: i64, ports: &[HostPort]) {
        if ports.is_empty() {
            return;
        }
        let (namespace, name) = host_name(pod);
        let (namespace, name): (Arc<str>, Arc<str>) = (namespace.into(), name.into());
        let number = |(number, port): (usize, &HostPort)| (Box::from(number.to_string()), port.to);
        self.put_slice(SliceDef {
            namespace: namespace.clone(),
            name: name.clone(),
            service: name.clone(),
            ports: ports.iter().enumerate().map(number).collect(),
            backends: vec![Backend {
                ip: pod,
                node: Some(self.here.load().node.clone()),
                hostname: None,
                is_pod: true,
                // Whoever asks for the port gets the pod, ready or not.
                ready: true,
                leaving: false,
                hints: Hints::default(),
            }],
            is_early: false,
        });
        let port = |(number, port): (usize, &HostPort)| PortDef {
            name: number.to_string().into(),
            port: port.port,
            node_port: None,
            udp: port.udp,
            host_port: Some(port.port),
            host_ip: port.at,
            protocol: None,
        };
        self.put_service(ServiceDef {
            ports: ports.iter().enumerate().map(port).collect(),
            created,
            ..ServiceDef::bare(namespace, name)
        });
    }

    /// Takes these ports back.
    pub fn close_host_ports(&self, pod: IpAddr) {
        let (namespace, name) = host_name(pod);
        if self.by_name(namespace, &name).is_some() {
            self.remove_service(namespace, &name);
            self.remove_slice(namespace, &name);
        }
    }
}

/// Where the table keeps what leads to a pod's host ports: beside the namespaces that there are, so that no name leads there.
fn host_name(pod: IpAddr) -> (&'static str, String) {
    ("", format!("the host ports of {pod}"))
}
