//! Finds the namespaces that flood other nodes with requests.
//!
//! Forwarding runs no guest, so the fair scheduling of guests cannot limit it, and a link delivers its frames in order. Such a namespace
//! therefore gets other links, and the overflow runtime on both nodes.

use crate::server::{Arrivals, CROWDED_MIN, Placement};
use ahash::AHashMap;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A namespace without requests is removed after one to two times this.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The namespaces that have recently sent requests to other nodes.
#[derive(Default)]
pub(crate) struct Floods(Mutex<State>);

#[derive(Default)]
struct State {
    namespaces: AHashMap<String, Load>,
    pruned_at: Option<Instant>,
}

#[derive(Default)]
struct Load {
    /// Has one more reference for each request that waits for its response's head.
    waiting: Arc<()>,
    arrivals: Arrivals,
    placement: Placement,
    is_recent: bool,
}

/// A request, which counts as waiting until this is dropped.
pub(super) struct Waiting {
    _count: Arc<()>,
    pub(super) is_flood: bool,
}

impl Floods {
    /// Counts a request. A namespace floods only if another sends requests too, or if it `has_neighbour` on this node.
    pub(super) fn enter(
        &self,
        namespace: &str,
        now: Instant,
        has_neighbour: impl FnOnce() -> bool,
    ) -> Waiting {
        let mut state = self.0.lock();
        state.prune(now);
        let has_other_sender = state.namespaces.len() > 1;
        let load = match state.namespaces.get_mut(namespace) {
            Some(load) => load,
            None => state.namespaces.entry(namespace.to_owned()).or_default(),
        };
        let is_crowded =
            Arc::strong_count(&load.waiting) > CROWDED_MIN && (has_other_sender || has_neighbour());
        let many_arrive = load.arrivals.record(now);
        load.placement = load.placement.after(now, many_arrive, is_crowded);
        load.is_recent = true;
        Waiting {
            _count: load.waiting.clone(),
            is_flood: load.placement.overflows,
        }
    }
}

impl State {
    fn prune(&mut self, now: Instant) {
        if self.pruned_at.is_none_or(|at| now - at >= IDLE_MAX) {
            self.pruned_at = Some(now);
            self.namespaces.retain(|_, load| {
                std::mem::take(&mut load.is_recent) || Arc::strong_count(&load.waiting) > 1
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_needs_a_backlog_a_rate_and_a_neighbour() {
        let (floods, mut now) = (Floods::default(), Instant::now());
        for (name, backlog, per_second, has_neighbour, has_other_sender, expect) in [
            ("beside a neighbour", 128, 200, true, false, true),
            ("a short backlog", 127, 200, true, true, false),
            ("long polls", 2000, 50, true, true, false),
            ("beside another sender", 128, 200, false, true, true),
            ("alone again", 2000, 200, false, false, false),
        ] {
            let enter = |namespace, now| floods.enter(namespace, now, || has_neighbour);
            let _backlog = Vec::from_iter((0..backlog).map(|_| enter("busy", now)));
            for _ in 0..30 * per_second {
                now += Duration::from_secs(1) / per_second;
                enter("busy", now);
                assert!(
                    !(has_other_sender && enter("quiet", now).is_flood),
                    "{name}"
                );
            }
            assert_eq!(enter("busy", now).is_flood, expect, "{name}");
        }
    }
}
