//! Assigns the ports of nodes to Services and to pods with a `hostPort`.

use super::{Backend, Hints, PortDef, Service, ServiceDef, ServiceTable, SliceDef, Writer};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio::sync::watch;

/// What a port of a node is for. Two Services may have one number for different uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Use {
    Connections,
    Datagrams,
    /// A health check port, on which load balancers check whether a node has the Service's pods.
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

/// A node port: on one specific address, or on all addresses of every node.
pub(crate) type NodePort = (Option<IpAddr>, u16, Use);

/// This node's addresses and gateway ports.
#[derive(Debug)]
pub(super) struct Own {
    addresses: Box<[IpAddr]>,
    gates: Box<[u16]>,
}

/// The precedence of Services that claim the same port: node ports, which are unique, before load
/// balancer ports, then the oldest.
pub(super) type Claim = (bool, i64, Arc<str>, Arc<str>);

/// A pod's `hostPort`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPort {
    /// The node address to serve on (`hostIP`); all by default.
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
    /// Replaces a Service's claims, and returns the affected ports.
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

    /// The same for any address and use.
    pub(crate) fn behind(&self, port: &NodePort) -> Option<(Arc<Service>, usize)> {
        self.index.load().by_node_port.get(port).cloned()
    }

    /// The Service behind a port at an address of this node.
    pub(crate) fn at(&self, at: SocketAddr, purpose: Use) -> Option<(Arc<Service>, usize)> {
        let index = self.index.load();
        let ports = &index.by_node_port;
        let here = ports.get(&(Some(at.ip()), at.port(), purpose));
        here.or_else(|| ports.get(&(None, at.port(), purpose)))
            .cloned()
    }

    /// The Service that a pod of this node reaches at an external IP, or at a port of this node. As
    /// with kube-proxy, the address is resolved without leaving the node.
    pub(crate) fn published(&self, to: SocketAddr, purpose: Use) -> Option<(Arc<Service>, usize)> {
        match self.own.get() {
            Some(own) if own.addresses.contains(&to.ip()) => {
                // Ingresses take precedence on the gateway's ports.
                let is_gate = purpose == Use::Connections && own.gates.contains(&to.port());
                self.at(to, purpose).filter(|_| !is_gate)
            }
            _ => self.behind(&(Some(to.ip()), to.port(), purpose)),
        }
    }

    /// Records the node's addresses and gateway ports. They are fixed until a restart, so only the
    /// first call has an effect.
    pub(crate) fn set_own(&self, addresses: &[IpAddr], gates: &[u16]) {
        let _ = self.own.set(Own {
            addresses: addresses.into(),
            gates: gates.into(),
        });
    }

    /// Replaces the ports that Gateways ask for, each with a creation time in Unix seconds.
    pub(crate) fn set_listeners(&self, ports: BTreeMap<u16, i64>) {
        if std::mem::replace(&mut *self.listeners.lock(), ports.clone()) != ports {
            self.node_ports.send_modify(|version| *version += 1);
        }
    }

    /// Whether a Gateway has a TCP port at an address of this node. Of it and a Service, the older one does.
    pub(crate) fn is_for_listener(&self, at: SocketAddr) -> bool {
        let created = self.listeners.lock().get(&at.port()).copied();
        created.is_some_and(|created| {
            self.at(at, Use::Connections)
                .is_none_or(|(service, _)| created < service.def.created)
        })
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

    /// Notifies when the set of node ports changes.
    pub fn watch_node_ports(&self) -> watch::Receiver<u64> {
        self.node_ports.subscribe()
    }

    /// Routes ports of this node to one of its pods, which was created at `created` (Unix seconds).
    pub fn open_host_ports(&self, pod: IpAddr, created: i64, ports: &[HostPort]) {
        if ports.is_empty() {
            return;
        }
        let (namespace, name) = host_name(pod);
        let (namespace, name): (Arc<str>, Arc<str>) = (namespace.into(), name.into());
        let number = |(number, port): (usize, &HostPort)| (Box::from(number.to_string()), port.to);
        let slice = SliceDef {
            namespace: namespace.clone(),
            name: name.clone(),
            service: name.clone(),
            ports: ports.iter().enumerate().map(number).collect(),
            backends: vec![Backend {
                ip: pod,
                node: Some(self.here.load().node.clone()),
                hostname: None,
                is_pod: true,
                // A host port reaches the pod even if it is not ready.
                ready: true,
                leaving: false,
                held_back: false,
                hints: Hints::default(),
            }],
            is_early: false,
            rollout: None,
        };
        self.put_slice(slice, None);
        let port = |(number, port): (usize, &HostPort)| PortDef {
            name: number.to_string().into(),
            port: port.port,
            node_port: None,
            udp: port.udp,
            host_port: Some(port.port),
            host_ip: port.at,
            protocol: None,
        };
        self.put_service(
            ServiceDef {
                ports: ports.iter().enumerate().map(port).collect(),
                created,
                ..ServiceDef::bare(namespace, name)
            },
            Box::default(),
        );
    }

    /// Removes a pod's host ports.
    pub fn close_host_ports(&self, pod: IpAddr) {
        let (namespace, name) = host_name(pod);
        if self.by_name(namespace, &name).is_some() {
            self.remove_service(namespace, &name);
            self.remove_slice(namespace, &name);
        }
    }
}

/// The key of the synthetic Service for a pod's host ports. Its namespace is empty, so no name
/// resolves to it.
fn host_name(pod: IpAddr) -> (&'static str, String) {
    ("", format!("the host ports of {pod}"))
}
