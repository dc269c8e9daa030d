//! Traffic splits: a Service sends each request to one of several others, by weight
//! (`euston_api::split`).

use crate::table::{Service, ServiceTable};
use euston_api::split;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// Distributes the requests of all Services that have a split.
#[derive(Default)]
pub(super) struct Splitter {
    requests: AtomicU32,
}

impl Splitter {
    /// Chooses the target Service and its port; `None` if `service` has no split. The port is the
    /// one with the same number, or else the first.
    pub(super) fn target(
        &self,
        table: &ServiceTable,
        service: &Service,
        port: Option<usize>,
    ) -> Option<(Arc<Service>, usize)> {
        let def = &service.def;
        if def.split.is_empty() {
            return None;
        }
        let number = self.requests.fetch_add(1, Ordering::Relaxed);
        let name = split::choose(&def.split, number)?;
        let target = table.by_name(&def.namespace, name)?;
        let wanted = port.and_then(|index| def.ports.get(index));
        let mut ports = target.def.ports.iter();
        let same = ports.position(|known| wanted.is_some_and(|wanted| wanted.port == known.port));
        Some((target, same.unwrap_or(0)))
    }
}
