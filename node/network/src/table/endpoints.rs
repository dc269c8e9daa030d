//! Computes a Service's usable endpoints from its slices, and picks one for a request.

use super::canary::{Check, Trial};
use super::model::{Backend, ServiceDef, SliceDef};
use super::outlier::Health;
use super::private::Private;
use crate::hostname::dashed;
use ahash::{AHashMap, AHashSet, RandomState};
use euston_gateway::model::Origin;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tokio::time::Instant;

/// Where an endpoint is, as seen from this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// A pod of this node.
    ThisNode,
    /// A pod of another node.
    Node(Arc<str>),
    /// A program outside the pod network, such as the API server.
    Outside,
}

/// An address that requests of a Service may be sent to.
#[derive(Debug)]
pub struct Endpoint {
    /// Where it listens.
    pub addr: SocketAddr,
    /// Its location relative to this node.
    pub place: Location,
    /// The pod's hostname, if it has a DNS name of its own.
    pub hostname: Option<Box<str>>,
    in_flight: AtomicUsize,
    pub(crate) health: Health,
    /// Set once its node has reported that it is an HTTP component, which takes requests instead of
    /// connections.
    pub(crate) takes_requests: AtomicBool,
}

/// Counts a request as on its way to an endpoint, until the response's head is there.
pub(crate) struct InFlight(Arc<Endpoint>);

impl InFlight {
    pub(crate) fn new(endpoint: Arc<Endpoint>) -> Self {
        endpoint.in_flight.fetch_add(1, Ordering::Relaxed);
        Self(endpoint)
    }

    pub(crate) fn endpoint(&self) -> &Endpoint {
        &self.0
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

/// This node's name and zone.
#[derive(Debug, Clone, Default)]
pub(crate) struct LocalTopology {
    pub(crate) node: Arc<str>,
    /// The node's label `topology.kubernetes.io/zone`.
    pub(crate) zone: Option<Box<str>>,
}

/// Which endpoints topology hints prefer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HintScope {
    /// Those with a hint for this node.
    Node,
    /// Those with a hint for its zone.
    Zone,
    /// No preference.
    All,
}

impl HintScope {
    /// Hints apply only if every ready endpoint has one and some are for this node or zone.
    /// Otherwise traffic could go nowhere, or all to one endpoint. Follows kube-proxy
    /// (`pkg/proxy/topology.go`).
    fn of<'a>(here: &LocalTopology, ready: impl Iterator<Item = &'a Backend> + Clone) -> Self {
        for near in [Self::Node, Self::Zone] {
            let complete = ready.clone().all(|backend| match near {
                Self::Node => !backend.hints.nodes.is_empty(),
                _ => !backend.hints.zones.is_empty(),
            });
            if complete && ready.clone().any(|backend| near.has(here, backend)) {
                return near;
            }
        }
        Self::All
    }

    fn has(self, here: &LocalTopology, backend: &Backend) -> bool {
        let hints = &backend.hints;
        match self {
            Self::Node => hints.nodes.iter().any(|node| **node == *here.node),
            Self::Zone => hints
                .zones
                .iter()
                .any(|zone| here.zone.as_ref() == Some(zone)),
            Self::All => true,
        }
    }
}

/// The endpoints of one port of a Service.
#[derive(Debug, Default)]
struct PortEndpoints {
    all: Vec<Arc<Endpoint>>,
    /// Those that hints prefer; empty if hints do not apply.
    near: Vec<Arc<Endpoint>>,
    /// Those on this node.
    local: Vec<Arc<Endpoint>>,
    /// Those of a running rollout check, which are in no other list.
    canaries: Vec<Arc<Endpoint>>,
    next: AtomicUsize,
    /// The first value of `next`.
    first: usize,
}

/// The endpoints of a Service that may get requests now.
#[derive(Debug, Default)]
pub struct EndpointSet {
    /// In the order of [`ServiceDef::ports`].
    ports: Vec<PortEndpoints>,
    /// One per pod, whatever the port; used by headless names. The port in it is 0.
    hosts: PortEndpoints,
    /// Addresses that get new requests: ready ones, or terminating ones if none is ready.
    addresses: AHashSet<IpAddr>,
    /// Whether each of them has a name of its own.
    headless: bool,
    /// Whether an endpoint is ready, and not merely serving while it terminates.
    any_ready: bool,
    /// If there are any, the endpoints are for authenticated clients only.
    pub(super) private: Vec<Arc<Private>>,
    check: Option<Arc<Check>>,
    /// The requests of the sets that this one has replaced.
    requests_before: u64,
}

/// Endpoints that refused this request: few, so that a list beats a set.
#[derive(Debug, Default)]
pub struct Tried(Vec<SocketAddr>);

impl Tried {
    /// Remembers an endpoint.
    pub fn push(&mut self, addr: SocketAddr) {
        self.0.push(addr);
    }

    /// Clears the list for another round.
    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    fn contains(&self, addr: &SocketAddr) -> bool {
        self.0.contains(addr)
    }
}

impl EndpointSet {
    /// Whether an endpoint is ready. Otherwise any endpoints that there are belong to terminating pods.
    pub(crate) fn has_ready(&self) -> bool {
        self.any_ready
    }

    /// Computes the set. `before` is the set that it replaces: endpoints that stay keep their
    /// counts of requests in flight.
    pub(crate) fn compute<'a>(
        here: &LocalTopology,
        def: &ServiceDef,
        slices: impl Iterator<Item = &'a SliceDef> + Clone,
        before: &EndpointSet,
    ) -> Self {
        let mut known: AHashMap<SocketAddr, &Arc<Endpoint>> = AHashMap::new();
        for port in before.ports.iter().chain([&before.hosts]) {
            known.extend(port.all.iter().map(|endpoint| (endpoint.addr, endpoint)));
        }
        // If none is ready, use terminating endpoints that still serve, as kube-proxy does
        // (KEP-1669).
        let any_ready = slices
            .clone()
            .flat_map(|slice| &slice.backends)
            .any(|backend| backend.ready);
        let takes = |backend: &Backend| {
            if any_ready {
                backend.ready
            } else {
                backend.leaving
            }
        };
        let ready = slices.clone().flat_map(|slice| &slice.backends);
        let near = HintScope::of(here, ready.filter(|backend| backend.ready));
        // The same rule for this node alone, for local traffic policies.
        let node = &*here.node;
        let is_here = |backend: &&Backend| place(node, backend) == Location::ThisNode;
        let any_ready_here = slices
            .clone()
            .flat_map(|slice| &slice.backends)
            .filter(is_here)
            .any(|backend| backend.ready);
        let takes_here =
            |backend: &Backend| !any_ready_here && backend.leaving && is_here(&backend);
        // A share of a client's requests would break its affinity.
        let check = SliceDef::rollout_of(slices.clone())
            .filter(|id| !id.is_empty() && def.affinity.is_none() && !def.headless)
            .map(|id| Check::continuing(id, before.check.as_ref()));
        let is_canary = |backend: &Backend| check.is_some() && backend.held_back;
        let is_used = |one: &&Backend| takes(one) || takes_here(one) || is_canary(one);
        let collect = |port_of: &dyn Fn(&SliceDef) -> Option<u16>| {
            let mut seen = AHashSet::new();
            let mut port = PortEndpoints::default();
            for slice in slices.clone() {
                let Some(number) = port_of(slice) else {
                    continue;
                };
                for backend in slice.backends.iter().filter(is_used) {
                    let addr = SocketAddr::new(backend.ip, number);
                    // The same endpoint may stand in two slices while one is being rebuilt.
                    if !seen.insert(addr) {
                        continue;
                    }
                    let place = place(node, backend);
                    let endpoint = match known.get(&addr) {
                        Some(old) if old.place == place && old.hostname == backend.hostname => {
                            Arc::clone(old)
                        }
                        _ => Arc::new(Endpoint {
                            addr,
                            place,
                            hostname: backend.hostname.clone(),
                            in_flight: AtomicUsize::new(0),
                            health: Health::default(),
                            takes_requests: AtomicBool::new(false),
                        }),
                    };
                    if is_canary(backend) {
                        port.canaries.push(endpoint);
                        continue;
                    }
                    if endpoint.place == Location::ThisNode {
                        port.local.push(Arc::clone(&endpoint));
                    }
                    if takes(backend) {
                        if near != HintScope::All && backend.ready && near.has(here, backend) {
                            port.near.push(Arc::clone(&endpoint));
                        }
                        port.all.push(endpoint);
                    }
                }
            }
            // Start at a random position, or all nodes would pick the same endpoints in step.
            port.first = rand::random_range(0..=port.all.len());
            port.next = AtomicUsize::new(port.first);
            port
        };
        let ports = def
            .ports
            .iter()
            .map(|port| {
                collect(&|slice: &SliceDef| {
                    slice
                        .ports
                        .iter()
                        .find(|(name, _)| *name == port.name)
                        .map(|(_, number)| *number)
                })
            })
            .collect();
        let mut hosts = collect(&|_: &SliceDef| Some(0));
        // A headless name covers all pods, regardless of hints.
        hosts.near.clear();
        let addresses = hosts.all.iter().map(|e| e.addr.ip()).collect();
        Self {
            any_ready,
            private: Vec::new(),
            ports,
            hosts,
            addresses,
            headless: def.headless,
            check,
            requests_before: before.requests(),
        }
    }

    /// How often an endpoint of the Service was picked without affinity.
    pub(super) fn requests(&self) -> u64 {
        let picks = |port: &PortEndpoints| {
            let next = port.next.load(Ordering::Relaxed);
            next.wrapping_sub(port.first) as u64
        };
        self.requests_before + self.ports.iter().map(picks).sum::<u64>()
    }

    /// The requests of this node that wait for a response.
    pub(super) fn in_flight(&self) -> u64 {
        let ports = self.ports.iter();
        let endpoints = ports.flat_map(|port| port.all.iter().chain(&port.canaries));
        let counts = endpoints.map(|endpoint| endpoint.in_flight.load(Ordering::Relaxed) as u64);
        counts.sum()
    }

    /// `tried` and the endpoints that are withheld from an Ingress; `None` if none is withheld.
    pub(super) fn excluded(
        &self,
        route: Option<&Origin>,
        port: Option<usize>,
        tried: &Tried,
    ) -> Option<Tried> {
        let (policy, port) = (&route?.policy, self.ports.get(port?)?);
        let withheld = self.private.iter().flat_map(|one| one.withheld(policy));
        let found = withheld.flat_map(|ip| {
            let all = port.all.iter().chain(&port.canaries).map(|one| one.addr);
            all.filter(move |addr| addr.ip() == *ip)
        });
        let found = Vec::from_iter(found);
        (!found.is_empty()).then(|| Tried([found, tried.0.clone()].concat()))
    }

    /// The running rollout check.
    pub(super) fn check(&self) -> Option<&Arc<Check>> {
        self.check.as_ref()
    }

    pub(super) fn canary(&self, port: Option<usize>, tried: &Tried) -> Option<Arc<Endpoint>> {
        let mut canaries = self.ports.get(port?)?.canaries.iter();
        canaries.find(|one| !tried.contains(&one.addr)).cloned()
    }

    pub(super) fn is_canary(&self, ip: IpAddr) -> bool {
        self.hosts.canaries.iter().any(|one| one.addr.ip() == ip)
    }

    /// See [`Check::begin`]. `None` while the port has no canary.
    pub(super) fn begin_trial(
        &self,
        class: super::CallClass,
        port: Option<usize>,
        local_only: bool,
        tried: &Tried,
    ) -> Option<(Option<Arc<Endpoint>>, Trial)> {
        let canaries = &self.ports.get(port?)?.canaries;
        let check = self.check.as_ref().filter(|_| !canaries.is_empty())?;
        let usable = canaries.iter().find(|canary| {
            !tried.contains(&canary.addr) && (!local_only || canary.place == Location::ThisNode)
        });
        Some(check.begin(class, usable))
    }

    /// Picks an endpoint of a port. Of the next two in round-robin order, takes the one with fewer
    /// requests in flight. With affinity, takes the one that the client's session hashes to. With a
    /// limit of `at_once` requests per pod, prefers one that is below it. With `avoid_ejected` and
    /// without affinity, an ejected endpoint is picked only for a trial, or if there is no other.
    pub(crate) fn pick(
        &self,
        port: Option<usize>,
        local_only: bool,
        affinity: Option<(IpAddr, u64)>,
        at_once: Option<usize>,
        tried: &Tried,
        avoid_ejected: bool,
    ) -> Option<Arc<Endpoint>> {
        let port = match port {
            Some(index) => self.ports.get(index)?,
            None => &self.hosts,
        };
        let choose = |avoid_ejected| {
            let pick = |list| port.pick(list, affinity, at_once, tried, avoid_ejected);
            match local_only {
                true => pick(&port.local),
                // Fall back to endpoints that hints do not prefer.
                false => pick(&port.near).or_else(|| pick(&port.all)),
            }
        };
        choose(avoid_ejected).or_else(|| avoid_ejected.then(|| choose(false))?)
    }

    /// Some endpoint of a port.
    pub(crate) fn any(&self, port: Option<usize>) -> Option<&Arc<Endpoint>> {
        match port {
            Some(index) => self.ports.get(index)?.all.first(),
            None => self.hosts.all.first(),
        }
    }

    /// Whether any endpoint of a port is known to be an HTTP component. A Service's endpoints are
    /// assumed to be alike.
    pub(crate) fn takes_requests(&self, port: usize) -> bool {
        let endpoints = self.ports.get(port).map(|port| &port.all);
        endpoints.is_some_and(|all| all.iter().any(|e| e.takes_requests.load(Ordering::Relaxed)))
    }

    /// Whether a port has this endpoint.
    pub(crate) fn has(&self, port: usize, addr: SocketAddr) -> bool {
        let endpoints = self.ports.get(port).map(|port| &port.all);
        endpoints.is_some_and(|all| all.iter().any(|endpoint| endpoint.addr == addr))
    }

    /// The pods with this hostname: mostly one. One that has none is known by its address, with dashes.
    pub(crate) fn by_hostname(&self, hostname: &str) -> Vec<Arc<Endpoint>> {
        let ip = dashed(hostname);
        let is = |endpoint: &&Arc<Endpoint>| match &endpoint.hostname {
            Some(name) => **name == *hostname,
            None => ip == Some(endpoint.addr.ip()),
        };
        self.hosts.all.iter().filter(is).cloned().collect()
    }

    /// The endpoints of a port; of `None` the pods of a headless Service.
    pub(crate) fn list(&self, port: Option<usize>) -> &[Arc<Endpoint>] {
        match port {
            Some(index) => self.ports.get(index).map_or(&[], |port| &port.all),
            None => &self.hosts.all,
        }
    }

    /// The addresses that get new requests.
    pub(crate) fn addresses(&self) -> &AHashSet<IpAddr> {
        &self.addresses
    }

    /// The addresses that have names of their own.
    pub(super) fn named(&self) -> impl Iterator<Item = &IpAddr> {
        self.addresses.iter().filter(|_| self.headless)
    }

    /// How many pods of this node get requests.
    pub(crate) fn count_here(&self) -> usize {
        self.hosts.local.len()
    }

    /// How many endpoints a port has; `None` counts the pods of a headless Service.
    pub fn len(&self, port: Option<usize>) -> usize {
        self.list(port).len()
    }

    /// Whether no pod may get a request.
    pub fn is_empty(&self) -> bool {
        self.hosts.all.is_empty()
    }
}

impl PortEndpoints {
    fn pick(
        &self,
        list: &[Arc<Endpoint>],
        affinity: Option<(IpAddr, u64)>,
        at_once: Option<usize>,
        tried: &Tried,
        avoid_ejected: bool,
    ) -> Option<Arc<Endpoint>> {
        if list.is_empty() {
            return None;
        }
        if let Some(client) = affinity {
            return rendezvous(list, client, tried);
        }
        let mut start = self.next.fetch_add(1, Ordering::Relaxed);
        let is_avoided = |endpoint: &Endpoint| avoid_ejected && endpoint.health.is_ejected();
        let next = &list[start % list.len()];
        if is_avoided(next) {
            if !tried.contains(&next.addr) && next.health.begin_trial(Instant::now()) {
                return Some(Arc::clone(next));
            }
            // Otherwise its successor would get all its turns.
            start = start.wrapping_add(rand::random_range(1..list.len().max(2)));
        }
        let mut candidates = (0..list.len())
            .map(|step| &list[(start.wrapping_add(step)) % list.len()])
            .filter(|endpoint| !tried.contains(&endpoint.addr) && !is_avoided(endpoint));
        let load = |endpoint: &Arc<Endpoint>| endpoint.in_flight.load(Ordering::Relaxed);
        if let Some(most) = at_once {
            let free = candidates.clone().find(|one| load(one) < most);
            return free
                .or_else(|| candidates.min_by_key(|one| load(one)))
                .cloned();
        }
        let first = candidates.next()?;
        let first_load = load(first);
        if first_load == 0 {
            return Some(Arc::clone(first));
        }
        Some(Arc::clone(match candidates.next() {
            Some(second) if load(second) < first_load => second,
            _ => first,
        }))
    }
}

fn place(node: &str, backend: &Backend) -> Location {
    match &backend.node {
        _ if !backend.is_pod => Location::Outside,
        Some(name) if &**name == node => Location::ThisNode,
        Some(name) => Location::Node(Arc::clone(name)),
        None => Location::Outside,
    }
}

/// Highest random weight: a client keeps its endpoint while that one stays, and the clients of one
/// that leaves spread over the rest. Every node computes the same, since the seeds are fixed.
fn rendezvous(
    list: &[Arc<Endpoint>],
    client: (IpAddr, u64),
    tried: &Tried,
) -> Option<Arc<Endpoint>> {
    let hasher = RandomState::with_seeds(0x6575_7374, 0x6f6e_2d61, 0x6666_696e, 0x6974_7921);
    list.iter()
        .filter(|endpoint| !tried.contains(&endpoint.addr))
        .max_by_key(|endpoint| hasher.hash_one((client, endpoint.addr)))
        .cloned()
}
