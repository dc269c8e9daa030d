//! The service table: every Service of the cluster and its endpoints.
//!
//! One writer applies the informer's events. The cost of an event depends only on its Service, not
//! on the size of the cluster. Readers load two pointers and take no lock.

mod activity;
mod affinity;
mod canary;
mod demand;
mod early;
mod endpoints;
mod first_calls;
mod model;
pub mod names;
mod outage;
mod outlier;
mod ports;
mod private;
#[cfg(test)]
mod sim;
#[cfg(test)]
mod tests;
mod window;

pub use activity::ActivitySampler;
pub(crate) use canary::Trial;
pub(crate) use demand::{ActiveGuard, HeldGuard};
pub use demand::{Demand, Load};
pub(crate) use endpoints::InFlight;
pub use endpoints::{Endpoint, EndpointSet, Location, Tried};
pub use first_calls::{CallClass, FIRST_CALLS, FirstCalls};
pub use model::{Backend, Hints, PortDef, PortRef, ServiceDef, SliceDef};
pub use outage::LastEndpoint;
pub(crate) use outlier::Fault;
pub use ports::HostPort;
pub(crate) use ports::{NodePort, Use};
pub(crate) use window::{ConcurrencyPermit, Window};

use crate::error::SendError;
use crate::standby::WarmStandbys;
use crate::workload::Workload;
use affinity::Sessions;
use ahash::{AHashMap, AHashSet, RandomState};
use arc_swap::ArcSwap;
use endpoints::LocalTopology;
use euston_api::release::PRIVATE;
use euston_api::scaling::SCALED_BY;
use euston_gateway::model::Origin;
use euston_shares::{Pool, Tenant};
use k8s_openapi::api::core::v1::Service as ApiService;
use k8s_openapi::api::discovery::v1::EndpointSlice as ApiSlice;
use parking_lot::Mutex;
use ports::{Claim, Own};
pub(crate) use private::OwnRoute;
use private::Private;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, watch};

/// From where a request enters a Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// From a pod, through ClusterIP or name.
    Internal,
    /// From outside, through a node port.
    External,
    /// From outside, through an Ingress.
    Gateway,
}

/// A Service as requests see it. A new one is published when the Service's spec changes; its
/// endpoints change in place.
#[derive(Debug)]
pub struct Service {
    /// The Service's spec.
    pub def: Arc<ServiceDef>,
    set: ArcSwap<EndpointSet>,
    changed: Notify,
    /// Request counters, if it scales with its requests.
    demand: Option<Arc<Demand>>,
    /// Client sessions, if it has session affinity.
    sessions: Arc<Sessions>,
    /// The positions of the ports on which nodes read HTTP.
    http_ports: Box<[usize]>,
}

impl Service {
    /// `namespace/name`, for messages.
    pub fn id(&self) -> String {
        format!("{}/{}", self.def.namespace, self.def.name)
    }

    /// The holder of the shares that its external clients use.
    pub(crate) fn tenant(&self) -> Tenant {
        Tenant::application(self.def.namespace.clone(), self.def.name.clone())
    }

    /// The position of a TCP port of the Service; `None` for a port that it does not have.
    pub fn port_index(&self, port: u16) -> Option<usize> {
        self.def.ports.iter().position(|p| p.port == port && !p.udp)
    }

    /// The same for a UDP port.
    pub(crate) fn udp_port_index(&self, port: u16) -> Option<usize> {
        self.def.ports.iter().position(|p| p.port == port && p.udp)
    }

    /// Whether nodes route each request to the port at this position, whatever listens behind it.
    pub(crate) fn is_http_port(&self, port: usize) -> bool {
        self.http_ports.contains(&port)
    }

    /// Whether an address is still an endpoint of the port at this position.
    pub(crate) fn has_endpoint(&self, port: usize, addr: SocketAddr) -> bool {
        self.set.load().has(port, addr)
    }

    /// The endpoint for one request, leaving out those that refused it already. `port` is a
    /// position from [`Service::port_index`], or `None` for any pod of a headless Service.
    pub fn pick(
        &self,
        port: Option<usize>,
        scope: Scope,
        client: Option<IpAddr>,
        tried: &Tried,
    ) -> Option<Arc<Endpoint>> {
        self.pick_for(None, port, scope, client, tried)
    }

    /// The same, without the pods that are withheld from the client's Ingress.
    pub(crate) fn pick_for(
        &self,
        route: Option<&Origin>,
        port: Option<usize>,
        scope: Scope,
        client: Option<IpAddr>,
        tried: &Tried,
    ) -> Option<Arc<Endpoint>> {
        let set = self.set.load();
        let excluded = set.excluded(route, port, tried);
        self.pick_in(
            &set,
            port,
            scope,
            client,
            excluded.as_ref().unwrap_or(tried),
            false,
        )
    }

    /// The same for an HTTP request, which a running rollout check may send to its canary. The caller then finishes the trial.
    pub(crate) fn route(
        &self,
        port: Option<usize>,
        scope: Scope,
        client: Option<IpAddr>,
        tried: &Tried,
        request: &http::Extensions,
    ) -> Option<(Arc<Endpoint>, Option<Trial>)> {
        let set = self.set.load();
        let route = request.get().map(|OwnRoute(origin)| &**origin);
        if let Some(excluded) = set.excluded(route, port, tried) {
            let picked = self.pick_in(&set, port, scope, client, &excluded, true);
            // The Ingress gets the new authentication just before the canary's check ends.
            return Some((picked.or_else(|| set.canary(port, &excluded))?, None));
        }
        let mut trial = None;
        if set.check().is_some()
            && let Some(class) = CallClass::of(request.get().copied())
            && let Some((canary, begun)) = set.begin_trial(class, port, self.is_local(scope), tried)
        {
            if let Some(canary) = canary {
                return Some((canary, Some(begun)));
            }
            trial = Some(begun);
        }
        Some((self.pick_in(&set, port, scope, client, tried, true)?, trial))
    }

    /// Refuses a client that bypasses the authentication of a private release; see [`PRIVATE`]. Call it after picking an endpoint,
    /// because the pod may be newer than the request.
    pub(crate) fn check_private(&self, scope: Scope, is_open_route: bool) -> Result<(), SendError> {
        if (is_open_route || scope == Scope::External) && !self.set.load().private.is_empty() {
            return Err(SendError::Denied {
                to: format!("Service {}", self.id()),
                why:
                    "its release requires authentication, which this address lacks; deploy it again"
                        .into(),
            });
        }
        Ok(())
    }

    /// Whether the traffic policy keeps a request on this node.
    fn is_local(&self, scope: Scope) -> bool {
        match scope {
            Scope::Internal => self.def.internal_local,
            Scope::External => self.def.external_local,
            Scope::Gateway => false,
        }
    }

    fn pick_in(
        &self,
        set: &EndpointSet,
        port: Option<usize>,
        scope: Scope,
        client: Option<IpAddr>,
        tried: &Tried,
        avoid_ejected: bool,
    ) -> Option<Arc<Endpoint>> {
        let affinity = client.zip(self.def.affinity).map(|(client, timeout)| {
            let turn = self.sessions.turn(client, timeout, Instant::now());
            (client, turn)
        });
        let at_once = self.def.at_once;
        set.pick(
            port,
            self.is_local(scope),
            affinity,
            at_once,
            tried,
            avoid_ejected,
        )
    }

    /// The pods of a headless Service with this hostname: mostly one, or none.
    pub fn by_hostname(&self, hostname: &str) -> Vec<Arc<Endpoint>> {
        self.set.load().by_hostname(hostname)
    }

    /// Its request counters, if it scales with its requests.
    pub fn demand(&self) -> Option<&Arc<Demand>> {
        self.demand.as_ref()
    }

    /// Completes when the endpoints change, or the Service does.
    pub(crate) fn notified(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// The endpoints as they are now.
    pub fn endpoints(&self) -> Arc<EndpointSet> {
        self.set.load_full()
    }

    /// Waits until the endpoints change, at most this long.
    pub(crate) async fn changed(&self, at_most: Duration) {
        // The caller checks again after a timeout too.
        let _ = tokio::time::timeout(at_most, self.changed.notified()).await;
    }
}

type Map<K, V> = imbl::GenericHashMap<K, V, RandomState, imbl::shared_ptr::DefaultSharedPtr>;

/// What readers see: persistent maps, so that a change copies a path and not the cluster.
#[derive(Clone, Default)]
struct Index {
    by_ip: Map<IpAddr, Arc<Service>>,
    by_name: Map<Arc<str>, Map<Arc<str>, Arc<Service>>>,
    by_node_port: Map<NodePort, (Arc<Service>, usize)>,
}

#[derive(Default)]
struct Slot {
    service: Option<Arc<Service>>,
    slices: Vec<SliceDef>,
    /// Their annotations [`PRIVATE`], by name.
    private: Vec<(Arc<str>, Arc<Private>)>,
}

impl Slot {
    fn endpoints(
        &self,
        here: &LocalTopology,
        def: &ServiceDef,
        before: &EndpointSet,
    ) -> EndpointSet {
        let mut set = EndpointSet::compute(here, def, self.slices.iter(), before);
        set.private = self.private.iter().map(|(_, one)| one.clone()).collect();
        set
    }
}

/// Namespace and name.
pub(crate) type Key = (Arc<str>, Arc<str>);

#[derive(Default)]
struct Writer {
    slots: AHashMap<Key, Slot>,
    /// Which Service a slice was last seen to belong to: a deletion and a changed label need it.
    owner: AHashMap<Key, Arc<str>>,
    /// How many Services send new requests to an address.
    taken: AHashMap<IpAddr, usize>,
    /// The headless Services that give an address a name.
    named: AHashMap<IpAddr, Vec<Key>>,
    /// The claims on each node port. The first in order wins.
    claims: AHashMap<NodePort, BTreeMap<Claim, (Arc<Service>, usize)>>,
    /// The Services whose activity is reported, because their rollouts are checked.
    watched: AHashSet<Key>,
}

/// The service table of one node.
pub struct ServiceTable {
    /// Changed under the writer's lock.
    here: ArcSwap<LocalTopology>,
    own: OnceLock<Own>,
    /// The ports that Gateways ask for at the node's addresses, with the creation time of each one's oldest.
    listeners: Mutex<BTreeMap<u16, i64>>,
    index: ArcSwap<Index>,
    writer: Mutex<Writer>,
    /// Counts changes of the set of node ports.
    node_ports: watch::Sender<u64>,
    /// Notified after every change of endpoints.
    endpoints_changed: Notify,
    /// Counts the events that the controllers should learn of immediately.
    urgent: watch::Sender<u64>,
    /// The Services with a running rollout check. Changed under the writer's lock.
    checked: ArcSwap<Vec<Key>>,
    /// The Services that scale with their requests and had some lately.
    busy: Mutex<AHashSet<Key>>,
    unattended: Mutex<Vec<ActiveGuard>>,
    held_requests: euston_shares::Pool,
    standbys: WarmStandbys,
    first_calls: FirstCalls,
    /// The clients of Services with session affinity.
    sessions: Pool,
    /// The node cannot reach the control plane.
    offline: AtomicBool,
    read_only: AtomicBool,
    reaches_host: AtomicBool,
}

impl ServiceTable {
    /// An empty table, as seen from the named node.
    pub fn new(node: &str) -> Self {
        let here = LocalTopology {
            node: node.into(),
            zone: None,
        };
        Self {
            here: ArcSwap::from_pointee(here),
            own: OnceLock::new(),
            listeners: Mutex::default(),
            index: ArcSwap::from_pointee(Index::default()),
            writer: Mutex::new(Writer::default()),
            node_ports: watch::Sender::new(0),
            endpoints_changed: Notify::new(),
            urgent: watch::Sender::new(0),
            checked: ArcSwap::default(),
            busy: Mutex::default(),
            unattended: Mutex::default(),
            held_requests: euston_shares::Pool::new(demand::NODE_HELD_MAX),
            standbys: WarmStandbys::default(),
            first_calls: FirstCalls::default(),
            sessions: Pool::new(affinity::CLIENTS_MAX),
            offline: AtomicBool::new(false),
            read_only: AtomicBool::new(false),
            reaches_host: AtomicBool::new(false),
        }
    }

    /// Sets this node's zone, from its labels. Endpoints with a hint for that zone are preferred.
    pub fn set_zone(&self, zone: Option<&str>) {
        let mut writer = self.writer.lock();
        let here = self.here.load_full();
        if here.zone.as_deref() == zone {
            return;
        }
        self.here.store(Arc::new(LocalTopology {
            node: here.node.clone(),
            zone: zone.map(Box::from),
        }));
        let all: Vec<Key> = writer.slots.keys().cloned().collect();
        for key in all {
            self.edit_slices(&mut writer, key, |_| {});
        }
        drop(writer);
        self.endpoints_changed.notify_waiters();
    }

    #[doc(hidden)]
    pub fn first_calls(&self) -> &FirstCalls {
        &self.first_calls
    }

    /// This node's warm standbys.
    pub fn standbys(&self) -> &WarmStandbys {
        &self.standbys
    }

    /// Adds or updates a Service.
    pub fn apply_service(&self, service: &ApiService) {
        if let Some(def) = ServiceDef::from_api(service) {
            let (namespace, name) = (def.namespace.clone(), def.name.clone());
            let http_ports = def.http_ports(service);
            self.put_service(def, http_ports);
            let annotations = service.metadata.annotations.as_ref();
            if let Some(by) = annotations.and_then(|all| all.get(SCALED_BY))
                && let Some(service) = self.by_name(&namespace, &name)
                && let Some(demand) = service.demand()
            {
                demand.set_workload(Workload::of_scaler(&namespace, by));
                demand.read_request_timeout(annotations);
            }
        }
    }

    /// Removes a Service. Its slices are kept until they are deleted too.
    pub fn remove_service(&self, namespace: &str, name: &str) {
        let mut writer = self.writer.lock();
        let key: Key = (namespace.into(), name.into());
        let Some(slot) = writer.slots.get_mut(&key) else {
            return;
        };
        let old = slot.service.take();
        if slot.slices.is_empty() {
            writer.slots.remove(&key);
        }
        if let Some(old) = old {
            self.publish(&mut writer, Some(&old), None);
            writer.count(&key, &old.set.load(), &EndpointSet::default());
        }
        drop(writer);
        self.endpoints_changed.notify_waiters();
    }

    fn put_service(&self, def: ServiceDef, http_ports: Box<[usize]>) {
        let mut writer = self.writer.lock();
        let key: Key = (def.namespace.clone(), def.name.clone());
        let slot = writer.slots.entry(key.clone()).or_default();
        // Ignore changes that affect only status or metadata.
        if slot
            .service
            .as_ref()
            .is_some_and(|old| *old.def == def && old.http_ports == http_ports)
        {
            return;
        }
        let nothing = EndpointSet::default();
        let before = slot.service.as_ref().map(|old| old.set.load_full());
        let before = before.as_deref().unwrap_or(&nothing);
        let set = slot.endpoints(&self.here.load(), &def, before);
        let counted = slot.service.as_ref().and_then(|old| old.demand.clone());
        let sessions = slot.service.as_ref().map(|old| old.sessions.clone());
        let service = Arc::new(Service {
            demand: def.scales.then(|| counted.unwrap_or_default()),
            sessions: sessions
                .filter(|_| def.affinity.is_some())
                .unwrap_or_else(|| {
                    Arc::new(Sessions::new(
                        &self.sessions,
                        &Tenant::application(def.namespace.clone(), def.name.clone()),
                    ))
                }),
            def: Arc::new(def),
            http_ports,
            set: ArcSwap::from_pointee(set),
            changed: Notify::new(),
        });
        let old = slot.service.replace(service.clone());
        writer.count(&key, before, &service.set.load());
        self.publish(&mut writer, old.as_deref(), Some(&service));
        drop(writer);
        // Wake the waiters of the old Service, so that they look up the new one.
        if let Some(old) = old {
            old.changed.notify_waiters();
        }
        self.endpoints_changed.notify_waiters();
    }

    /// Adds or updates an EndpointSlice.
    pub fn apply_slice(&self, slice: &ApiSlice) {
        match SliceDef::from_api(slice) {
            Some(def) => {
                let annotations = slice.metadata.annotations.as_ref();
                self.put_slice(
                    def,
                    annotations.and_then(|all| Some(Private::parse(all.get(PRIVATE)?))),
                );
            }
            // It may have lost its Service label.
            None => {
                if let (Some(namespace), Some(name)) =
                    (&slice.metadata.namespace, &slice.metadata.name)
                {
                    self.remove_slice(namespace, name);
                }
            }
        }
    }

    fn put_slice(&self, def: SliceDef, annotation: Option<Private>) {
        let mut writer = self.writer.lock();
        let id: Key = (def.namespace.clone(), def.name.clone());
        let key: Key = (def.namespace.clone(), def.service.clone());
        if let Some(owner) = writer.owner.insert(id, def.service.clone())
            && owner != def.service
        {
            let previous: Key = (def.namespace.clone(), owner);
            self.edit_slices(&mut writer, previous, |slices| {
                slices.retain(|slice| slice.name != def.name);
            });
        }
        let private = &mut writer.slots.entry(key.clone()).or_default().private;
        private.retain(|(name, _)| *name != def.name);
        private.extend(annotation.map(|one| (def.name.clone(), Arc::new(one))));
        self.edit_slices(&mut writer, key, |slices| {
            // The API's endpoint replaces an early one.
            slices.retain(|slice| !def.backends.iter().any(|one| slice.is_early_for(one.ip)));
            match slices.iter_mut().find(|slice| slice.name == def.name) {
                Some(slice) => *slice = def,
                None => slices.push(def),
            }
        });
        drop(writer);
        self.endpoints_changed.notify_waiters();
    }

    /// Removes an EndpointSlice.
    pub fn remove_slice(&self, namespace: &str, name: &str) {
        let mut writer = self.writer.lock();
        let Some(owner) = writer.owner.remove(&(namespace.into(), name.into())) else {
            return;
        };
        self.edit_slices(&mut writer, (namespace.into(), owner), |slices| {
            slices.retain(|slice| &*slice.name != name);
        });
        drop(writer);
        self.endpoints_changed.notify_waiters();
    }

    fn edit_slices(&self, writer: &mut Writer, key: Key, edit: impl FnOnce(&mut Vec<SliceDef>)) {
        let slot = writer.slots.entry(key.clone()).or_default();
        edit(&mut slot.slices);
        slot.private
            .retain(|(name, _)| slot.slices.iter().any(|slice| slice.name == *name));
        let rollout = SliceDef::rollout_of(slot.slices.iter()).map(Box::<str>::from);
        let Some(service) = slot.service.clone() else {
            if slot.slices.is_empty() {
                writer.slots.remove(&key);
            }
            return self.note_rollout(writer, &key, rollout.as_deref());
        };
        let before = service.set.load_full();
        let set = slot.endpoints(&self.here.load(), &service.def, &before);
        writer.count(&key, &before, &set);
        let set = Arc::new(set);
        service.set.store(set.clone());
        if let Some(demand) = &service.demand {
            demand.endpoints_changed(before, &set);
        }
        self.note_rollout(writer, &key, rollout.as_deref());
        service.changed.notify_waiters();
    }

    /// Replaces a Service in every index. Called under the writer's lock.
    fn publish(&self, writer: &mut Writer, old: Option<&Service>, new: Option<&Arc<Service>>) {
        let mut index = Index::clone(&self.index.load());
        let is = |entry: Option<&Arc<Service>>| {
            entry.is_some_and(|entry| old.is_some_and(|old| std::ptr::eq(&**entry, old)))
        };
        if let Some(old) = old {
            for ip in &old.def.cluster_ips {
                if is(index.by_ip.get(ip)) {
                    index.by_ip.remove(ip);
                }
            }
            if let Some(names) = index.by_name.get_mut(&old.def.namespace) {
                names.remove(&old.def.name);
                if names.is_empty() {
                    index.by_name.remove(&old.def.namespace);
                }
            }
        }
        if let Some(new) = new {
            for ip in &new.def.cluster_ips {
                index.by_ip.insert(*ip, new.clone());
            }
            index
                .by_name
                .entry(new.def.namespace.clone())
                .or_default()
                .insert(new.def.name.clone(), new.clone());
        }
        let mut node_ports_differ = false;
        for port in writer.claim(old, new) {
            let first = writer.claims.get(&port).and_then(|all| all.values().next());
            let before = match first {
                Some(first) => index.by_node_port.insert(port, first.clone()),
                None => index.by_node_port.remove(&port),
            };
            node_ports_differ |= before.is_none() || first.is_none();
        }
        self.index.store(Arc::new(index));
        // The new one first, so that a standby that both name is kept.
        if let Some(new) = new
            && let Some(set) = new.def.answered_by.clone()
        {
            self.standbys.name(set, &new.def.standbys);
        }
        if let Some(set) = old.and_then(|old| old.def.answered_by.as_ref()) {
            self.standbys.unname(set);
        }
        if node_ports_differ {
            self.node_ports.send_modify(|version| *version += 1);
        }
    }

    /// The Service with this name.
    pub fn by_name(&self, namespace: &str, name: &str) -> Option<Arc<Service>> {
        self.index.load().by_name.get(namespace)?.get(name).cloned()
    }

    /// The Service with this virtual address.
    pub fn by_cluster_ip(&self, ip: IpAddr) -> Option<Arc<Service>> {
        self.index.load().by_ip.get(&ip).cloned()
    }

    /// Whether a namespace has Services.
    pub(crate) fn has_namespace(&self, namespace: &str) -> bool {
        self.index.load().by_name.contains_key(namespace)
    }

    /// The headless Services that have a pod with this address.
    pub(crate) fn headless_of(&self, ip: IpAddr) -> Vec<Arc<Service>> {
        let keys = self.writer.lock().named.get(&ip).cloned();
        let keys = keys.into_iter().flatten();
        keys.filter_map(|(namespace, name)| self.by_name(&namespace, &name))
            .collect()
    }

    /// Notifies when a request starts waiting for a pod, a rollout check begins, or a canary fails.
    pub fn held(&self) -> watch::Receiver<u64> {
        self.urgent.subscribe()
    }

    pub(crate) fn notify_urgent(&self) {
        self.urgent.send_modify(|count| *count += 1);
    }

    /// The Services of a namespace, for the environment variables of its pods.
    pub fn of_namespace(&self, namespace: &str) -> Vec<Arc<Service>> {
        self.index
            .load()
            .by_name
            .get(namespace)
            .map(|names| names.values().cloned().collect())
            .unwrap_or_default()
    }

    /// Whether some Service sends new requests to this address, as far as this node knows.
    pub fn takes_requests(&self, ip: IpAddr) -> bool {
        self.writer.lock().taken.contains_key(&ip)
    }

    /// Waits up to `at_most` until no Service sends new requests to this address. Returns `false`
    /// on timeout.
    pub async fn withdrawn(&self, ip: IpAddr, at_most: Duration) -> bool {
        let wait = async {
            loop {
                let changed = self.endpoints_changed.notified();
                tokio::pin!(changed);
                // Registered before looking, so that no change falls between.
                changed.as_mut().enable();
                if !self.takes_requests(ip) {
                    return;
                }
                changed.await;
            }
        };
        tokio::time::timeout(at_most, wait).await.is_ok()
    }
}

impl Writer {
    fn count(&mut self, service: &Key, before: &EndpointSet, after: &EndpointSet) {
        for ip in after.named() {
            self.named.entry(*ip).or_default().push(service.clone());
        }
        for ip in before.named() {
            let Some(services) = self.named.get_mut(ip) else {
                continue;
            };
            if let Some(at) = services.iter().position(|one| one == service) {
                services.swap_remove(at);
            }
            if services.is_empty() {
                self.named.remove(ip);
            }
        }
        for ip in after.addresses() {
            *self.taken.entry(*ip).or_default() += 1;
        }
        for ip in before.addresses() {
            if let Some(count) = self.taken.get_mut(ip) {
                *count -= 1;
                if *count == 0 {
                    self.taken.remove(ip);
                }
            }
        }
    }
}
