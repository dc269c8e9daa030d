//! Warm standbys, which serve a workload that is scaled to zero until it has a pod again.
//!
//! Starting a pod takes several disk writes on the servers, which is tens of milliseconds. An idle
//! HTTP component holds no sandbox, so the node of the last pod can keep its handler and respond
//! immediately. The autoscaler is notified as usual, and the new pod takes over as soon as it is
//! ready.
//!
//! Like pods, standbys belong to a ReplicaSet. A Service names its ReplicaSet in
//! [`ANSWERED_BY`](euston_api::scaling::ANSWERED_BY); a standby that no Service names is dropped.

use crate::handler::HttpHandler;
use crate::netpolicy::PodIdentity;
use ahash::AHashMap;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;

/// Namespace and name of a ReplicaSet.
pub type SetKey = (Arc<str>, Arc<str>);

/// A warm standby: the handler of a terminated pod, which serves until there is a new pod.
pub struct WarmStandby {
    /// The pod's handler.
    pub handler: Arc<dyn HttpHandler>,
    /// The pod, for policies.
    pub pod: Arc<PodIdentity>,
    /// Where it listened.
    pub port: u16,
}

#[derive(Default)]
struct Slot {
    /// Services that name the ReplicaSet.
    services: usize,
    standby: Option<Arc<WarmStandby>>,
    /// The standby's address, if it needs a [grant](euston_api::standby).
    needs_grant: Option<IpAddr>,
    granted: Box<[IpAddr]>,
}

/// The warm standbys of a node: at most one for each ReplicaSet that a Service names.
#[derive(Default)]
pub struct WarmStandbys(Mutex<AHashMap<SetKey, Slot>>);

impl WarmStandbys {
    /// One more Service names this ReplicaSet. A standby whose grant has been revoked is dropped.
    pub(crate) fn name(&self, key: SetKey, granted: &[IpAddr]) {
        let mut slots = self.0.lock();
        let slot = slots.entry(key).or_default();
        slot.services += 1;
        let before = std::mem::replace(&mut slot.granted, granted.into());
        let is_revoked = |ip| before.contains(&ip) && !granted.contains(&ip);
        let revoked = slot
            .standby
            .take_if(|_| slot.needs_grant.is_some_and(is_revoked));
        drop(slots);
        drop(revoked);
    }

    /// One Service fewer names this ReplicaSet.
    pub(crate) fn unname(&self, key: &SetKey) {
        let mut slots = self.0.lock();
        let Some(slot) = slots.get_mut(key) else {
            return;
        };
        slot.services = slot.services.saturating_sub(1);
        let gone = if slot.services == 0 {
            slots.remove(key)
        } else {
            None
        };
        // Dropping a standby may take a moment, so release the lock first.
        drop(slots);
        drop(gone);
    }

    /// Whether a Service would use a warm standby.
    pub fn wanted(&self, key: &SetKey) -> bool {
        self.0.lock().contains_key(key)
    }

    /// Adds or replaces a standby. Drops it if no Service names its ReplicaSet.
    pub fn put(&self, key: &SetKey, standby: WarmStandby) {
        self.insert(key, standby, None);
    }

    /// The same for one that serves only while the Service lists its address as granted.
    pub fn put_granted(&self, key: &SetKey, standby: WarmStandby, ip: IpAddr) {
        self.insert(key, standby, Some(ip));
    }

    fn insert(&self, key: &SetKey, standby: WarmStandby, needs_grant: Option<IpAddr>) {
        let new = Some(Arc::new(standby));
        let mut slots = self.0.lock();
        let old = match slots.get_mut(key) {
            Some(slot) => {
                slot.needs_grant = needs_grant;
                std::mem::replace(&mut slot.standby, new)
            }
            None => new,
        };
        drop(slots);
        drop(old);
    }

    /// Drops all standbys, to free their resources.
    pub fn clear(&self) {
        let mut slots = self.0.lock();
        let all: Vec<_> = slots
            .values_mut()
            .filter_map(|slot| slot.standby.take())
            .collect();
        drop(slots);
        drop(all);
    }

    /// The standbys at which requests are waiting, and how many.
    pub(crate) fn queued(&self) -> Vec<(Arc<PodIdentity>, usize)> {
        let slots = self.0.lock();
        let queued = slots.values().filter_map(|slot| {
            let standby = slot.standby.as_ref()?;
            let queued = standby.handler.queued();
            (queued > 0).then(|| (standby.pod.clone(), queued))
        });
        queued.collect()
    }

    /// The standbys with handlers whose clients have left, and how many.
    pub(crate) fn unattended(&self) -> Vec<(SetKey, usize)> {
        let slots = self.0.lock();
        let counts = slots.iter().filter_map(|(key, slot)| {
            let count = slot.standby.as_ref()?.handler.unattended();
            (count > 0).then(|| (key.clone(), count))
        });
        counts.collect()
    }

    /// `last` is the address of the Service's last endpoint. A grant that does not list it is from an earlier idle period.
    pub(crate) fn find(&self, key: &SetKey, last: IpAddr) -> Option<Arc<WarmStandby>> {
        let slots = self.0.lock();
        let slot = slots.get(key)?;
        let is_granted = |ip| slot.granted.contains(&ip) && slot.granted.contains(&last);
        slot.standby
            .clone()
            .filter(|_| slot.needs_grant.is_none_or(is_granted))
    }
}
