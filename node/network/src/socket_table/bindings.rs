//! The addresses that a pod's sockets are bound to, and the source addresses that they use.

use ahash::AHashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

/// The sockets of one protocol, by port and address. IPv4 and IPv6 have separate ports.
pub(super) struct Bindings<T> {
    ports: AHashMap<u16, Vec<(IpAddr, Arc<T>)>>,
}

impl<T> Bindings<T> {
    pub(super) fn new() -> Self {
        Self {
            ports: AHashMap::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.ports.values().map(Vec::len).sum()
    }

    pub(super) fn sockets(&self) -> impl Iterator<Item = &T> {
        self.ports.values().flatten().map(|(_, socket)| &**socket)
    }

    pub(super) fn addresses(&self, is_wanted: impl Fn(&T) -> bool) -> Vec<SocketAddr> {
        let mut all = Vec::new();
        for (port, bound) in &self.ports {
            let wanted = bound.iter().filter(|(_, socket)| is_wanted(socket));
            all.extend(wanted.map(|(ip, _)| SocketAddr::new(*ip, *port)));
        }
        all
    }

    pub(super) fn is_free(&self, at: SocketAddr) -> bool {
        let overlaps =
            |ip: IpAddr| ip == at.ip() || ip.is_unspecified() || at.ip().is_unspecified();
        let mut bound = self.ports.get(&at.port()).into_iter().flatten();
        !bound.any(|(ip, _)| ip.is_ipv6() == at.is_ipv6() && overlaps(*ip))
    }

    pub(super) fn insert(&mut self, at: SocketAddr, socket: Arc<T>) {
        self.ports
            .entry(at.port())
            .or_default()
            .push((at.ip(), socket));
    }

    pub(super) fn remove(&mut self, at: SocketAddr) {
        if let Some(bound) = self.ports.get_mut(&at.port()) {
            bound.retain(|(ip, _)| *ip != at.ip());
            if bound.is_empty() {
                self.ports.remove(&at.port());
            }
        }
    }

    /// The socket that receives traffic for `to`. A pod has one address, so a wildcard socket of the other
    /// family is the fallback: a server that listens only on `[::]` stays reachable.
    pub(super) fn find(&self, to: SocketAddr) -> Option<Arc<T>> {
        let receives = |ip: IpAddr| {
            ip == to.ip() || ip.is_unspecified() && (ip.is_ipv6() || to.ip() != Ipv6Addr::LOCALHOST)
        };
        let candidates = self
            .ports
            .get(&to.port())?
            .iter()
            .filter(|(ip, _)| receives(*ip));
        let (_, socket) = candidates.max_by_key(|(ip, _)| ip.is_ipv6() == to.is_ipv6())?;
        Some(socket.clone())
    }
}

/// The source address of traffic to `to`. Traffic that leaves the pod always has the pod's address.
pub(crate) fn source(pod: IpAddr, bound: Option<IpAddr>, to: IpAddr) -> IpAddr {
    match (bound, to) {
        _ if to != pod && !to.is_loopback() => pod,
        (Some(bound), _) if !bound.is_unspecified() && bound.is_ipv6() == to.is_ipv6() => bound,
        (_, IpAddr::V4(to)) if to.is_loopback() => Ipv4Addr::LOCALHOST.into(),
        _ => to,
    }
}
