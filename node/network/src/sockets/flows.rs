//! Enforces NetworkPolicies on connections and datagrams.
//!
//! A connection is checked on the destination pod's node, which knows both ends. Traffic that
//! leaves the cluster is checked where it leaves. Traffic within a pod is not checked, nor are
//! probes and `kubectl port-forward`, which come from the node. Policy changes also apply to open
//! connections.

use crate::error::SendError;
use crate::netpolicy::{Flow, NetPolicies, Peer, Protocol};
use crate::relay::Relay;
use crate::socket_table::{Pipe, Stream};
use ahash::AHashMap;
use euston_shares::{Permit, Pool, Tenant};
use parking_lot::Mutex;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

/// The most lookup results that a node remembers. They are kept for pods with egress policies,
/// which may name hosts. A namespace that exceeds its share loses its results; pods resolve names
/// again when they connect.
const NAMES_MAX: usize = 16_384;

/// A node's open connections that are subject to policies.
pub(super) struct OpenFlows {
    policies: Arc<NetPolicies>,
    relay: Relay,
    open: Mutex<(u64, AHashMap<u64, OpenFlow>)>,
    watched: AtomicBool,
    /// By pod and address: the name that the pod resolved.
    names: Mutex<AHashMap<(IpAddr, IpAddr), Resolved>>,
    room: Pool,
}

struct Resolved {
    name: Arc<str>,
    tenant: Tenant,
    _room: Permit,
}

struct OpenFlow {
    flow: Flow,
    pipes: [Weak<Pipe>; 2],
}

/// Keeps a connection in [`OpenFlows`] until it is dropped.
struct Registration {
    id: u64,
    flows: Weak<OpenFlows>,
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some(flows) = self.flows.upgrade() {
            let gone = flows.open.lock().1.remove(&self.id);
            drop(gone);
        }
    }
}

impl OpenFlows {
    pub(super) fn new(policies: Arc<NetPolicies>, relay: Relay) -> Self {
        Self {
            policies,
            relay,
            open: Mutex::default(),
            watched: AtomicBool::new(false),
            names: Mutex::default(),
            room: Pool::new(NAMES_MAX),
        }
    }

    fn register(self: &Arc<Self>, flow: Flow, pipes: [Weak<Pipe>; 2]) -> Registration {
        let mut open = self.open.lock();
        open.0 += 1;
        let id = open.0;
        open.1.insert(id, OpenFlow { flow, pipes });
        Registration {
            id,
            flows: Arc::downgrade(self),
        }
    }

    /// Resets the connections that are no longer allowed.
    fn reset_forbidden(&self) {
        let forbidden: Vec<_> = {
            let open = self.open.lock();
            open.1
                .values()
                .filter(|entry| self.policies.still(&entry.flow).is_err())
                .map(|entry| entry.pipes.clone())
                .collect()
        };
        for pipe in forbidden.iter().flatten().filter_map(Weak::upgrade) {
            pipe.break_off();
        }
    }

    /// Records the name that a pod resolved to these addresses.
    pub(super) fn name(&self, pod: IpAddr, name: &str, ips: &[IpAddr]) {
        let name: Arc<str> = name.trim_end_matches('.').to_ascii_lowercase().into();
        let mut names = self.names.lock();
        let tenant = self.policies.peer(pod).tenant();
        if self.room.try_acquire(&tenant, ips.len()).is_none() {
            // The results of pods that are gone are dropped too.
            names.retain(|(pod, _), known| {
                known.tenant.namespace_name() != tenant.namespace_name()
                    && known.tenant == self.policies.peer(*pod).tenant()
            });
        }
        names.extend(ips.iter().filter_map(|ip| {
            Some((
                (pod, *ip),
                Resolved {
                    name: name.clone(),
                    tenant: tenant.clone(),
                    _room: self.room.try_acquire(&tenant, 1)?,
                },
            ))
        }));
    }

    /// Checks a connection to a pod of this node.
    ///
    /// # Errors
    /// `PermissionDenied` with the policies that forbid it.
    pub(super) async fn may_enter(&self, from: &Peer, to: SocketAddr) -> io::Result<Flow> {
        let pod = self.policies.peer(to.ip());
        let flow = flow(from, pod, to.port(), Protocol::Tcp);
        self.policies.admit(&flow).await.map_err(denied)?;
        Ok(flow)
    }

    /// Checks a connection to an external host, by its address or by the name that resolved to it.
    ///
    /// # Errors
    /// As [`Self::may_enter`].
    pub(super) async fn may_leave(&self, from: &Peer, to: SocketAddr) -> io::Result<Flow> {
        let by_address = flow(from, Peer::Address(to.ip()), to.port(), Protocol::Tcp);
        let Err(error) = self.policies.admit(&by_address).await else {
            return Ok(by_address);
        };
        match self.by_name(from, to, Protocol::Tcp) {
            Some(by_name) if self.policies.admit(&by_name).await.is_ok() => Ok(by_name),
            _ => Err(denied(error)),
        }
    }

    fn by_name(&self, from: &Peer, to: SocketAddr, protocol: Protocol) -> Option<Flow> {
        let names = self.names.lock();
        let name = names.get(&(from.ip()?, to.ip()))?.name.clone();
        Some(flow(from, Peer::Host(name), to.port(), protocol))
    }

    /// Whether a datagram may go to a pod of this node or to an external host. One that arrives
    /// before the node has loaded its policies is dropped.
    pub(super) fn may_pass(&self, from: &Peer, to: SocketAddr) -> bool {
        let policies = &self.policies;
        let pod = policies.peer(to.ip());
        let protocol = Protocol::Udp;
        policies.allows_now(&flow(from, pod, to.port(), protocol))
            || self
                .by_name(from, to, protocol)
                .is_some_and(|flow| policies.allows_now(&flow))
    }

    /// Registers a connection, so that it is reset when policies no longer allow it.
    ///
    /// # Errors
    /// `PermissionDenied` if they already forbid it.
    pub(super) fn watch(self: &Arc<Self>, stream: Stream, flow: Flow) -> io::Result<Stream> {
        let policies = &self.policies;
        if !self.watched.load(Ordering::Acquire) {
            // Subscribe before setting `watched`, so that no change is missed.
            let mut changes = policies.changes();
            if !self.watched.swap(true, Ordering::AcqRel) {
                let watching = Arc::downgrade(self);
                self.relay.spawn(async move {
                    while changes.changed().await.is_ok() {
                        let Some(flows) = watching.upgrade() else {
                            return;
                        };
                        flows.reset_forbidden();
                    }
                });
            }
        }
        let registration = self.register(flow.clone(), stream.pipes());
        // Catches changes from before the connection was registered.
        policies.still(&flow).map_err(denied)?;
        Ok(stream.holding(registration))
    }
}

fn flow(from: &Peer, to: Peer, port: u16, protocol: Protocol) -> Flow {
    Flow {
        from: from.clone(),
        to,
        port,
        protocol,
    }
}

fn denied(error: SendError) -> io::Error {
    io::Error::new(ErrorKind::PermissionDenied, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_with_many_lookups_loses_only_its_own_results() {
        let flows = OpenFlows {
            room: Pool::new(16),
            ..OpenFlows::new(Arc::default(), Relay::current())
        };
        let [quiet, greedy] = [2, 3].map(|last| IpAddr::from([10, 128, 0, last]));
        let host = |last| SocketAddr::from(([192, 0, 2, last], 443));
        let knows = |pod, last| {
            flows
                .by_name(&Peer::Address(pod), host(last), Protocol::Tcp)
                .is_some()
        };
        flows.name(quiet, "a.example", &[host(0).ip()]);
        for last in 0..100 {
            flows.name(greedy, "b.example", &[host(last).ip()]);
            assert!(knows(greedy, last));
        }
        assert!(knows(quiet, 0) && !knows(greedy, 0));
    }
}
