//! Warm standbys, which serve a workload that is scaled to zero until it has a pod again.
//!
//! Starting a pod takes several disk writes on the servers, which is tens of milliseconds. An idle
//! HTTP component holds no sandbox, so the node of the last pod can keep its handler and respond
//! immediately. The autoscaler is notified as usual, and the new pod takes over as soon as it is
//! ready.
//!
//! Like pods, standbys belong to a ReplicaSet. A Service names its ReplicaSet in
//! [`ANSWERED_BY`](euston_api::scaling::ANSWERED_BY); a standby that no Service names is dropped.

use crate::handler::{HttpHandler, Undelivered};
use crate::netpolicy::{Peer, PodIdentity};
use crate::podnet::PodNet;
use crate::table::{Endpoint, Place, Service};
use crate::{Body, body};
use ahash::AHashMap;
use http::{Request, Response};
use parking_lot::Mutex;
use std::net::{IpAddr, SocketAddr};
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

/// Marks a request for a ReplicaSet's standby, rather than for the pod at the address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InPlaceOf(pub(crate) SetKey);

#[derive(Default)]
struct Slot {
    /// Services that name the ReplicaSet.
    services: usize,
    stand_in: Option<Arc<WarmStandby>>,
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
            .stand_in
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
    pub fn put(&self, key: &SetKey, stand_in: WarmStandby) {
        self.insert(key, stand_in, None);
    }

    /// The same for one that serves only while the Service lists its address as granted.
    pub fn put_granted(&self, key: &SetKey, stand_in: WarmStandby, ip: IpAddr) {
        self.insert(key, stand_in, Some(ip));
    }

    fn insert(&self, key: &SetKey, stand_in: WarmStandby, needs_grant: Option<IpAddr>) {
        let new = Some(Arc::new(stand_in));
        let mut slots = self.0.lock();
        let old = match slots.get_mut(key) {
            Some(slot) => {
                slot.needs_grant = needs_grant;
                std::mem::replace(&mut slot.stand_in, new)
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
            .filter_map(|slot| slot.stand_in.take())
            .collect();
        drop(slots);
        drop(all);
    }

    /// The standbys at which requests are waiting, and how many.
    pub(crate) fn queued(&self) -> Vec<(Arc<PodIdentity>, usize)> {
        let slots = self.0.lock();
        let queued = slots.values().filter_map(|slot| {
            let standby = slot.stand_in.as_ref()?;
            let queued = standby.handler.queued();
            (queued > 0).then(|| (standby.pod.clone(), queued))
        });
        queued.collect()
    }

    /// `last` is the address of the Service's last endpoint. A grant that does not list it is from an earlier idle period.
    fn find(&self, key: &SetKey, last: IpAddr) -> Option<Arc<WarmStandby>> {
        let slots = self.0.lock();
        let slot = slots.get(key)?;
        let is_granted = |ip| slot.granted.contains(&ip) && slot.granted.contains(&last);
        slot.stand_in
            .clone()
            .filter(|_| slot.needs_grant.is_none_or(is_granted))
    }
}

/// The location of a standby.
pub(crate) enum Substitute {
    /// On this node, for requests to this port.
    Here(Arc<WarmStandby>, u16),
    /// Perhaps on the node that had the last pod.
    There(SetKey, Arc<Endpoint>),
}

impl PodNet {
    /// The standby that may serve a Service without pods.
    pub(crate) fn substitute(&self, service: &Service, port: Option<usize>) -> Option<Substitute> {
        let key = service.def.answered_by.clone()?;
        let last = service.demand()?.last_at(port)?;
        if let Some(stand_in) = self.table().stand_ins().find(&key, last.addr.ip()) {
            return Some(Substitute::Here(stand_in, last.addr.port()));
        }
        let known = self.node_of(last.addr.ip());
        let is_there = matches!(&last.place, Place::Node(node)
            if known.as_ref() == Some(node) && !self.is_lost(node));
        is_there.then(|| Substitute::There(key, last))
    }

    /// Sends a request to a standby.
    ///
    /// # Errors
    /// [`Undelivered::Refused`] if the standby turns out to be unavailable.
    pub(crate) async fn ask_substitute(
        &self,
        who: &Substitute,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        let (key, last) = match who {
            Substitute::Here(one, port) => return self.stand_in(one, *port, request).await,
            Substitute::There(key, last) => (key, last),
        };
        let Place::Node(node) = &last.place else {
            return Err(nobody(request));
        };
        request.extensions_mut().insert(InPlaceOf(key.clone()));
        match self.to_remote(node, last.addr, request).await {
            Err(Undelivered::Refused { mut request, why }) => {
                // Remove the mark, so that a retry reaches the pod at its address.
                request.extensions_mut().remove::<InPlaceOf>();
                Err(Undelivered::Refused { request, why })
            }
            other => other,
        }
    }

    /// The same for a request from another node.
    pub(crate) async fn stand_in_for(
        &self,
        key: &SetKey,
        to: SocketAddr,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        match self.table().stand_ins().find(key, to.ip()) {
            Some(stand_in) => self.stand_in(&stand_in, to.port(), request).await,
            None => Err(nobody(request)),
        }
    }

    async fn stand_in(
        &self,
        stand_in: &Arc<WarmStandby>,
        port: u16,
        request: Request<Body>,
    ) -> Result<Response<Body>, Undelivered> {
        if port != stand_in.port {
            return Err(nobody(request));
        }
        let to = Peer::Pod(stand_in.pod.clone());
        let handler = &stand_in.handler;
        let answer = self
            .enter(to, port, request, |request| handler.handle(request))
            .await?;
        // Keep the standby alive until the body ends, even if it is replaced meanwhile.
        Ok(answer.map(|body| body::holding(body, Arc::clone(stand_in))))
    }
}

fn nobody(request: Request<Body>) -> Undelivered {
    Undelivered::Refused {
        request: Box::new(request),
        why: "there is no pod and no warm standby",
    }
}
