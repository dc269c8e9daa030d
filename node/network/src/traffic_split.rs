//! Traffic splits: a Service sends each request to one of several others, by weight
//! (`euston_api::split`).

use crate::PodNet;
use crate::table::Service;
use euston_api::split;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl PodNet {
    /// Chooses the target Service and its port; `None` if `service` has no split. The port is the
    /// one with the same number, or else the first.
    pub(crate) fn divided(
        &self,
        service: &Service,
        port: Option<usize>,
    ) -> Option<(Arc<Service>, usize)> {
        let def = &service.def;
        if def.split.is_empty() {
            return None;
        }
        let number = self.divided.fetch_add(1, Ordering::Relaxed);
        let name = split::choose(&def.split, number)?;
        let target = self.table().by_name(&def.namespace, name)?;
        let wanted = port.and_then(|index| def.ports.get(index));
        let mut ports = target.def.ports.iter();
        let same = ports.position(|known| wanted.is_some_and(|wanted| wanted.port == known.port));
        Some((target, same.unwrap_or(0)))
    }
}
