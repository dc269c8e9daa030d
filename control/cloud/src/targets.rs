//! Which nodes the load balancers may still send to, and when a machine that has left them may be deleted. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use euston_client::ObjectKey;
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;

use crate::provider::Backend;

/// Otherwise a single Service that the provider rejects would keep every machine for ever.
pub(crate) const REMOVAL_TIMEOUT: SignedDuration = SignedDuration::from_hours(1);

/// Written by the controller of load balancers, and read by that of machines.
pub(crate) type SharedTargets = Arc<Mutex<Targets>>;

/// The nodes of each Service's load balancer. They are `None` until this leader has set them.
#[derive(Default)]
pub(crate) struct Targets {
    is_loading: bool,
    nodes: BTreeMap<ObjectKey, Option<BTreeSet<String>>>,
}

impl Targets {
    /// Before the Services are known.
    pub(crate) fn loading() -> Self {
        Self {
            is_loading: true,
            ..Self::default()
        }
    }

    /// The load balancers of an earlier leader, which may have any node.
    pub(crate) fn inherited(services: impl Iterator<Item = ObjectKey>) -> Self {
        Self {
            is_loading: false,
            nodes: services.map(|key| (key, None)).collect(),
        }
    }

    /// Records the start of a call, which may add nodes even if it fails. A load balancer that was never ensured has no clients.
    pub(crate) fn ensuring(&mut self, service: &ObjectKey, wanted: &[Backend]) {
        if let Some(Some(nodes)) = self.nodes.get_mut(service) {
            nodes.extend(wanted.iter().map(|node| node.name.clone()));
        }
    }

    pub(crate) fn ensured(&mut self, service: &ObjectKey, wanted: &[Backend]) {
        let nodes = wanted.iter().map(|node| node.name.clone()).collect();
        self.nodes.insert(service.clone(), Some(nodes));
    }

    pub(crate) fn remove(&mut self, service: &ObjectKey) {
        self.nodes.remove(service);
    }

    /// The state of a machine that is leaving, given its state in the previous round.
    pub(crate) fn departure(
        &self,
        node: &str,
        previous: Option<&Departure>,
        now: Timestamp,
    ) -> Departure {
        let mut all = self.nodes.iter();
        let holder = all.find(|(_, nodes)| nodes.as_ref().is_none_or(|all| all.contains(node)));
        if holder.is_some() || self.is_loading {
            let since = match previous {
                Some(Departure::Registered { since, .. }) => *since,
                _ => now,
            };
            let service = holder.map(|(service, _)| service.clone());
            return Departure::Registered { service, since };
        }
        match previous {
            _ if self.nodes.is_empty() => Departure::NoLoadBalancers,
            Some(Departure::Removed { at }) => Departure::Removed { at: *at },
            _ => Departure::Removed { at: now },
        }
    }
}

/// How far a machine has left the load balancers.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Departure {
    NoLoadBalancers,
    /// A load balancer may still have it.
    Registered {
        service: Option<ObjectKey>,
        since: Timestamp,
    },
    Removed {
        at: Timestamp,
    },
}

impl Departure {
    /// Whether the machine may be deleted.
    pub(crate) fn is_complete(&self, delay: SignedDuration, now: Timestamp) -> bool {
        match self {
            Self::NoLoadBalancers => true,
            Self::Registered { since, .. } => crate::clock::age(*since, now) >= REMOVAL_TIMEOUT,
            Self::Removed { at } => crate::clock::age(*at, now) >= delay,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{at, backend};

    const DELAY: SignedDuration = SignedDuration::from_secs(30);

    /// The seconds until the machine `a` may be deleted, if nothing changes.
    fn wait(targets: &Targets) -> Option<i64> {
        let mut state = None;
        (0..5000).find(|second| {
            let next = targets.departure("a", state.as_ref(), at(*second));
            state.insert(next).is_complete(DELAY, at(*second))
        })
    }

    #[test]
    fn only_a_successful_call_removes_a_node() {
        let (web, new) = (ObjectKey::new("a", "web"), ObjectKey::new("a", "new"));
        assert_eq!(wait(&Targets::loading()), Some(3600));
        let mut targets = Targets::inherited([web.clone()].into_iter());
        assert_eq!(wait(&targets), Some(3600));
        targets.ensured(&web, &[backend("b")]);
        targets.ensuring(&new, &[backend("a")]);
        assert_eq!(wait(&targets), Some(30));
        targets.ensuring(&web, &[backend("a")]);
        targets.ensuring(&web, &[]);
        assert_eq!(wait(&targets), Some(3600));
        targets.remove(&web);
        assert_eq!(wait(&targets), Some(0));
    }
}
