//! What Services that are scaled to zero need in order to respond while the control plane is unavailable.

use super::{Backend, EndpointSet, Hints, Location, ServiceTable, SliceDef};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The last pod of a Service that was scaled to zero. Its node may have a warm standby.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastEndpoint {
    /// The pod's address.
    pub ip: IpAddr,
    /// Its node.
    pub node: Arc<str>,
    /// The pod's port for each named port of the Service.
    pub ports: Vec<(Box<str>, u16)>,
}

impl ServiceTable {
    /// Sets whether the control plane is unreachable. Warm standbys then serve without a time limit.
    pub fn set_offline(&self, offline: bool) {
        self.offline.store(offline, Ordering::Relaxed);
    }

    /// Sets whether the store rejects writes for lack of space, which has the same effect.
    pub fn set_read_only(&self, read_only: bool) {
        self.read_only.store(read_only, Ordering::Relaxed);
    }

    /// Whether the control plane cannot create pods.
    pub(crate) fn is_outage(&self) -> bool {
        self.offline.load(Ordering::Relaxed) || self.read_only.load(Ordering::Relaxed)
    }

    /// The last pod that a Service had before it was scaled to zero.
    pub fn last_endpoint(&self, namespace: &str, name: &str) -> Option<LastEndpoint> {
        let service = self.by_name(namespace, name)?;
        let demand = service.demand()?;
        let last = demand.last_at(None)?;
        let node = match &last.place {
            Location::ThisNode => self.here.load().node.clone(),
            Location::Node(node) => node.clone(),
            Location::Outside => return None,
        };
        let ports = service.def.ports.iter().enumerate();
        let ports = ports.filter_map(|(index, port)| {
            Some((port.name.clone(), demand.last_at(Some(index))?.addr.port()))
        });
        Some(LastEndpoint {
            ip: last.addr.ip(),
            node,
            ports: ports.collect(),
        })
    }

    /// Restores what [`Self::last_endpoint`] returned. The Service must be in the table.
    pub fn restore_last_endpoint(&self, namespace: &str, name: &str, last: LastEndpoint) {
        let Some(service) = self.by_name(namespace, name) else {
            return;
        };
        let Some(demand) = service.demand() else {
            return;
        };
        let slice = SliceDef {
            namespace: service.def.namespace.clone(),
            name: "".into(),
            service: service.def.name.clone(),
            ports: last.ports,
            backends: vec![Backend {
                ip: last.ip,
                node: Some(last.node),
                hostname: None,
                is_pod: true,
                ready: true,
                leaving: false,
                held_back: false,
                hints: Hints::default(),
            }],
            is_early: false,
            rollout: None,
        };
        let none = EndpointSet::default();
        let set = EndpointSet::compute(&self.here.load(), &service.def, [slice].iter(), &none);
        demand.endpoints_changed(Arc::new(set), &none);
    }
}
