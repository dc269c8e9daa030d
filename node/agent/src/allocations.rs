//! The resource requests of this node's pods, which decide whether a resize fits.

use crate::config::Capacity;
use crate::pod::resources::Requests;
use ahash::AHashMap;
use parking_lot::Mutex;
use std::sync::Arc;

/// The requests of this node's pods. Scheduled pods are always admitted, because the scheduler has
/// checked that they fit.
pub(crate) struct Allocations {
    capacity: Requests,
    usage: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    by_pod: AHashMap<Arc<str>, Requests>,
    sum: Requests,
}

/// Why a resize cannot be applied now, as the condition `PodResizePending` reports it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ResizeRejection {
    /// `Deferred` or `Infeasible`.
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    /// Other pods may make room.
    pub(crate) may_change: bool,
}

impl Allocations {
    pub(crate) fn new(capacity: &Capacity) -> Self {
        Self {
            capacity: Requests {
                cpu_millis: capacity.cpu_millis,
                memory_bytes: capacity.memory_bytes,
            },
            usage: Mutex::default(),
        }
    }

    pub(crate) fn enter(&self, uid: &Arc<str>, requests: Requests) {
        self.usage.lock().put(uid, Some(requests));
    }

    pub(crate) fn leave(&self, uid: &Arc<str>) {
        self.usage.lock().put(uid, None);
    }

    /// Changes a pod's requests, if they fit the node.
    pub(crate) fn resize(&self, uid: &Arc<str>, requests: Requests) -> Result<(), ResizeRejection> {
        let of = |name: &str, requests: Requests| match name {
            "cpu" => requests.cpu_millis,
            _ => requests.memory_bytes,
        };
        if let Some(name) = requests.beyond(self.capacity) {
            return Err(ResizeRejection {
                reason: "Infeasible",
                message: format!(
                    "Node didn't have enough capacity: {name}, requested: {}, capacity: {}",
                    of(name, requests),
                    of(name, self.capacity)
                ),
                may_change: false,
            });
        }
        let mut usage = self.usage.lock();
        let had = usage.by_pod.get(uid).copied().unwrap_or_default();
        let others = usage.sum.minus(had);
        // Lowering a request always succeeds, even on an overcommitted node.
        let wants = others.plus(requests);
        let capacity = Requests {
            cpu_millis: self.capacity.cpu_millis.max(usage.sum.cpu_millis),
            memory_bytes: self.capacity.memory_bytes.max(usage.sum.memory_bytes),
        };
        if let Some(name) = wants.beyond(capacity) {
            return Err(ResizeRejection {
                reason: "Deferred",
                message: format!(
                    "Node didn't have enough resource: {name}, requested: {}, used: {}, capacity: {}",
                    of(name, requests),
                    of(name, others),
                    of(name, self.capacity)
                ),
                may_change: true,
            });
        }
        usage.put(uid, Some(requests));
        Ok(())
    }
}

impl Usage {
    fn put(&mut self, uid: &Arc<str>, requests: Option<Requests>) {
        let had = match requests {
            Some(requests) => self.by_pod.insert(uid.clone(), requests),
            None => self.by_pod.remove(uid),
        };
        self.sum = self
            .sum
            .minus(had.unwrap_or_default())
            .plus(requests.unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_gets_more_if_the_others_leave_room() {
        let allocations = Allocations::new(&Capacity {
            cpu_millis: 1000,
            memory_bytes: 100,
            storage_bytes: 0,
            pods: 10,
        });
        let asks = |cpu_millis, memory_bytes| Requests {
            cpu_millis,
            memory_bytes,
        };
        let (a, b): (Arc<str>, Arc<str>) = ("a".into(), "b".into());
        allocations.enter(&a, asks(500, 50));
        allocations.enter(&b, asks(400, 40));
        for (requests, expect) in [
            (asks(600, 50), Ok(())),
            (asks(601, 50), Err("Deferred")),
            (asks(600, 61), Err("Deferred")),
            (asks(1001, 50), Err("Infeasible")),
            (asks(100, 60), Ok(())),
        ] {
            let got = allocations.resize(&a, requests).map_err(|why| why.reason);
            assert_eq!(got, expect, "{requests:?}");
        }
        allocations.leave(&b);
        assert_eq!(allocations.resize(&a, asks(1000, 100)), Ok(()));
        // The scheduler overcommits the node; existing pods may still shrink.
        allocations.enter(&b, asks(400, 40));
        assert_eq!(allocations.resize(&a, asks(900, 100)), Ok(()));
        assert!(allocations.resize(&a, asks(901, 100)).is_err());
    }
}
