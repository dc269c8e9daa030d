//! Early endpoints: held requests go to a ready pod of this node before the API lists it.
//!
//! A pod's readiness returns to its node as an endpoint only after two writes and two watches.
//! Requests on the same node need not wait for that. The API's state takes precedence once it
//! arrives.

use super::{Backend, Hints, Key, Service, ServiceTable, SliceDef};
use crate::standby::SetKey;
use std::net::IpAddr;
use std::sync::Arc;

impl ServiceTable {
    /// Adds a ready pod of this node to the Services of its ReplicaSet that have no endpoints.
    /// Returns those Services; pass them to [`forget_early`](Self::forget_early) once the API
    /// should have listed the pod.
    pub fn ready_early(&self, set: &SetKey, ip: IpAddr) -> Vec<(Arc<str>, Arc<str>)> {
        let asked: Vec<Key> = self.busy.lock().iter().cloned().collect();
        let mut taking = Vec::new();
        for key in asked {
            let service = self.by_name(&key.0, &key.1);
            let service = service.filter(|one| one.def.answered_by.as_ref() == Some(set));
            let Some(service) = service.filter(|one| one.endpoints().is_empty()) else {
                continue;
            };
            let Some(slice) = slice(&service, self.here.load().node.clone(), ip) else {
                continue;
            };
            self.edit_slices(&mut self.writer.lock(), key.clone(), |slices| {
                slices.push(slice);
            });
            taking.push(key);
        }
        taking
    }

    /// Removes a pod's early endpoints, leaving those from the API.
    pub fn forget_early(&self, services: &[(Arc<str>, Arc<str>)], ip: IpAddr) {
        for key in services {
            self.edit_slices(&mut self.writer.lock(), key.clone(), |slices| {
                slices.retain(|slice| !slice.is_early_for(ip));
            });
        }
        self.endpoints_changed.notify_waiters();
    }
}

/// A slice for the pod, with the ports of the Service's previous endpoints; `None` if there were
/// none.
fn slice(service: &Service, node: Arc<str>, ip: IpAddr) -> Option<SliceDef> {
    let demand = service.demand()?;
    let ports = service.def.ports.iter().enumerate();
    let ports: Vec<_> = ports
        .filter_map(|(index, port)| {
            let last = demand.last_at(Some(index))?;
            Some((port.name.clone(), last.addr.port()))
        })
        .collect();
    (!ports.is_empty()).then(|| SliceDef {
        namespace: service.def.namespace.clone(),
        name: "".into(),
        service: service.def.name.clone(),
        ports,
        backends: vec![Backend {
            ip,
            node: Some(node),
            hostname: None,
            is_pod: true,
            ready: true,
            leaving: false,
            held_back: false,
            hints: Hints::default(),
        }],
        is_early: true,
        rollout: None,
    })
}

impl SliceDef {
    /// Whether this is the early slice of the pod at `ip`.
    pub(super) fn is_early_for(&self, ip: IpAddr) -> bool {
        self.is_early && self.backends.iter().any(|backend| backend.ip == ip)
    }
}
