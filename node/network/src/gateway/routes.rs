//! Matches a request to a rule. Follows <https://kubernetes.io/docs/concepts/services-networking/ingress/#path-types> and
//! the Gateway API's `HTTPRouteRule`.
//!
//! Each socket has a table. Hosts are tried from the most specific: the exact name, wildcards, then rules without a host.
//! Within a host, an exact path wins, then the longest prefix or pattern, a method, the most headers, the most query
//! parameters, the older object and the earlier rule. Unmatched requests go to a default backend. Paths are compared in
//! [normal form](path::normalize).

use super::access_log::AccessLog;
use super::detached::Detached;
use super::entry::{Asked, Entries, Entry};
use super::guard::{PasswordSlot, PasswordSlots};
use super::host::Host;
use super::ingress::{IngressDef, Route};
use super::path;
use super::restriction::Folded;
use ahash::{AHashMap, AHashSet, RandomState};
use arc_swap::ArcSwap;
use euston_api::gateway::{Precedence, Reservations};
use euston_gateway::model::{Backend, Kind, RouteSet, Rules, Socket, Target};
use euston_gateway::pattern::Pattern;
use http::{HeaderMap, Method};
use ipnet::IpNet;
use k8s_openapi::api::networking::v1::Ingress;
use parking_lot::Mutex;
use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// The length of a DNS name bounds the lookups of wildcards.
const HOST_BYTES_MAX: usize = 254;
const ACME_CHALLENGES: &str = "/.well-known/acme-challenge/";

type Map<K, V> = imbl::GenericHashMap<K, V, RandomState, imbl::shared_ptr::DefaultSharedPtr>;
/// By host. A wildcard is stored without its `*`.
type Table = Map<Box<str>, Arc<Host>>;
/// The kind, namespace and name of an object.
#[doc(hidden)]
pub type RouteKey = (Kind, Arc<str>, Arc<str>);

#[derive(Clone, Default)]
struct Index {
    tables: AHashMap<Socket, Table>,
    /// For what nothing else matches on the standard sockets.
    default: Option<Arc<Entry>>,
    reservations: Arc<Reservations>,
    /// By namespace.
    detached: Map<Arc<str>, imbl::OrdMap<RouteKey, Arc<Detached>>>,
}

/// The objects that name a host, the oldest first.
type Naming = BTreeMap<(Precedence, Kind), Arc<Entries>>;

#[derive(Default)]
struct Writer {
    objects: AHashMap<RouteKey, Arc<Entries>>,
    hosts: AHashMap<(Socket, Box<str>), Naming>,
    /// The default backends of Ingresses without rules.
    defaults: BTreeMap<Precedence, Arc<Entry>>,
}

/// The outcome of routing.
#[derive(Default)]
pub(super) struct Found {
    pub(super) entry: Option<Arc<Entry>>,
    /// A rule whose backend takes this request instead.
    pub(super) canary: Option<Arc<Entry>>,
    /// The rules of other objects whose restrictions and limits apply too, because an application could read the path as theirs.
    pub(super) restricted: Vec<Arc<Entry>>,
    /// See [`Entry::resolved`].
    pub(super) resolved: Option<Vec<u8>>,
    /// Whether some Ingress has TLS for the host.
    pub(super) has_tls: bool,
    /// The length of the host that the rule names; `None` for a default backend.
    precision: Option<usize>,
}

/// All Ingresses and routes that the gateway serves. A change rebuilds only the hosts that it affects.
#[derive(Default)]
pub struct Routes {
    index: ArcSwap<Index>,
    writer: Mutex<Writer>,
    loading: AtomicBool,
    trusted: ArcSwap<Vec<IpNet>>,
    pub(super) passwords: PasswordSlots,
    pub(super) access_log: OnceLock<Box<dyn AccessLog>>,
}

impl Routes {
    /// Sets whether the routes are still being loaded. Until they are complete, the gateway responds with 503: a 404 or
    /// another Ingress's default backend would be a wrong response that clients do not retry.
    pub fn set_loading(&self, loading: bool) {
        self.loading.store(loading, Ordering::Release);
    }

    pub(super) fn is_loading(&self) -> bool {
        self.loading.load(Ordering::Acquire)
    }

    /// Adds or updates an Ingress.
    pub fn apply(&self, ingress: &Ingress) {
        if let Some(IngressDef(rules)) = IngressDef::from_api(ingress) {
            let Precedence {
                namespace, name, ..
            } = rules.set.origin.precedence.clone();
            self.replace(vec![((Kind::Ingress, namespace, name), Some(rules))]);
        }
    }

    /// Removes an Ingress.
    pub fn remove(&self, namespace: &str, name: &str) {
        self.update(vec![((Kind::Ingress, namespace.into(), name.into()), None)]);
    }

    /// Replaces or removes objects, all at once.
    #[doc(hidden)]
    pub fn update(&self, changes: Vec<(RouteKey, Option<RouteSet>)>) {
        self.replace(
            changes
                .into_iter()
                .map(|(key, set)| (key, set.map(Rules::from)))
                .collect(),
        );
    }

    fn replace(&self, changes: Vec<(RouteKey, Option<Rules>)>) {
        let (writer, mut affected) = (&mut *self.writer.lock(), AHashSet::new());
        let mut index = Index::clone(&self.index.load());
        for (key, new) in changes {
            if writer.objects.get(&key).map(|old| &old.rules) != new.as_ref() {
                index.detach(&key, new.as_ref().and_then(Detached::of));
                writer.replace(key, new.map(Entries::new), &mut affected);
            }
        }
        for key in &affected {
            index.compile(key, writer);
        }
        index.default = writer.defaults.values().next().cloned();
        self.index.store(Arc::new(index));
    }

    /// Replaces the reserved hosts.
    #[doc(hidden)]
    pub fn reserve(&self, reservations: Arc<Reservations>) {
        let writer = self.writer.lock();
        let mut index = Index::clone(&self.index.load());
        if index.reservations != reservations {
            index.reservations = reservations;
            writer
                .hosts
                .keys()
                .for_each(|key| index.compile(key, &writer));
            self.index.store(Arc::new(index));
        }
    }

    /// Replaces the proxies whose forwarded headers and PROXY protocol count.
    #[doc(hidden)]
    pub fn trust(&self, proxies: Vec<IpNet>) {
        self.trusted.store(Arc::new(proxies));
    }

    pub(super) fn is_trusted(&self, address: IpAddr) -> bool {
        self.trusted
            .load()
            .iter()
            .any(|range| range.contains(&address))
    }

    /// The users of a Secret. They count while the result is held.
    #[doc(hidden)]
    pub fn passwords(&self, namespace: &Arc<str>, secret: &Arc<str>) -> PasswordSlot {
        self.passwords.slot(namespace, secret)
    }

    /// Sets where access logs go. Only the first call has an effect.
    #[doc(hidden)]
    pub fn log_to(&self, log: Box<dyn AccessLog>) {
        let _ = self.access_log.set(log);
    }

    /// Whether the namespace may get requests for the host.
    pub(super) fn allows(&self, host: &str, namespace: &str) -> bool {
        self.index
            .load()
            .reservations
            .allows(&canonical(host), namespace)
    }

    /// The route of a request; `host` without a port, in any case, `path` as it was sent, without the query.
    pub fn find(&self, host: &str, path: &str) -> Option<Route> {
        let found = self.get(host, path);
        let mut all = found.restricted.iter();
        let unenforced = all.find(|entry| entry.origin().policy.unenforced.is_some());
        Some(Route::of(&unenforced.or(found.entry.as_ref())?.rule))
    }

    /// Routes a `GET` request without headers on the standard socket for HTTP.
    pub(super) fn get(&self, host: &str, path: &str) -> Found {
        let headers = HeaderMap::new();
        let asked = Asked::new(host, (path, None), &Method::GET, &headers);
        self.route(Socket::HTTP, false, &asked)
    }

    /// Routes a request that arrived on `socket`. `tls` is what its client used.
    pub(super) fn route(&self, socket: Socket, tls: bool, asked: &Asked<'_>) -> Found {
        let (index, host) = (self.index.load(), canonical(asked.host));
        // The solver of an order is an Ingress, also for a Gateway with its own address.
        if !socket.is_standard() && asked.path.starts_with(ACME_CHALLENGES) {
            let found = index.route(Socket::HTTP, &host, asked);
            if found.entry.as_deref().is_some_and(is_challenge) {
                return found;
            }
        }
        let arrived = index.route(socket, &host, asked);
        if tls == socket.tls || ![80, 443].contains(&socket.port) {
            return arrived;
        }
        // A proxy has changed the scheme. The listener for the client's comes first, but a Gateway need not have one.
        let port = if tls { 443 } else { 80 };
        let meant = index.route(
            Socket {
                port,
                tls,
                ..socket
            },
            &host,
            asked,
        );
        match meant.precision.is_some() && meant.precision >= arrived.precision {
            true => meant,
            false => arrived,
        }
    }
}

/// [`Routes::update`] for whole translations. It is not a method, so that the route model stays out of the released API.
pub fn update_routes(routes: &Routes, changes: Vec<(RouteKey, Option<Rules>)>) {
    routes.replace(changes);
}

impl Writer {
    fn replace(
        &mut self,
        key: RouteKey,
        new: Option<Entries>,
        affected: &mut AHashSet<(Socket, Box<str>)>,
    ) {
        let order = |object: &Entries| {
            (
                object.rules.set.origin.precedence.clone(),
                object.rules.set.origin.kind,
            )
        };
        let hosts = |object: &Entries| {
            let sockets = object.sockets.iter();
            Vec::from_iter(
                sockets
                    .flat_map(|(socket, hosts)| hosts.keys().map(|host| (*socket, host.clone()))),
            )
        };
        if let Some(old) = self.objects.remove(&key) {
            if old.default.is_some() {
                self.defaults.remove(&old.rules.set.origin.precedence);
            }
            for host in hosts(&old) {
                let naming = self.hosts.entry(host.clone()).or_default();
                naming.remove(&order(&old));
                if naming.is_empty() {
                    self.hosts.remove(&host);
                }
                affected.insert(host);
            }
        }
        let Some(new) = new.map(Arc::new) else { return };
        let hosts = hosts(&new);
        if let Some(default) = new.default.clone().filter(|_| hosts.is_empty()) {
            self.defaults
                .insert(new.rules.set.origin.precedence.clone(), default);
        }
        for host in hosts {
            let naming = self.hosts.entry(host.clone()).or_default();
            naming.insert(order(&new), new.clone());
            affected.insert(host);
        }
        self.objects.insert(key, new);
    }
}

fn canonical(host: &str) -> Cow<'_, str> {
    let host = host.trim_end_matches('.');
    // Most hosts are already in lower case, and need no copy.
    match host.bytes().any(|byte| byte.is_ascii_uppercase()) {
        true => Cow::Owned(host.to_ascii_lowercase()),
        false => Cow::Borrowed(host),
    }
}

fn is_challenge(entry: &Entry) -> bool {
    matches!(
        entry.rule.action.backends[..],
        [Backend {
            target: Target::AcmeChallenge(_),
            ..
        }]
    )
}

/// Whether a canary takes a request.
fn takes(canary: &Entry, asked: &Asked<'_>) -> bool {
    let Some(rules) = &canary.origin().policy.canary else {
        return false;
    };
    let word = |text: &[u8]| {
        [&b"never"[..], b"always"]
            .iter()
            .position(|word| *word == text)
    };
    let by_header = rules
        .header
        .as_ref()
        .and_then(|(name, wanted)| match wanted {
            Some(wanted) => asked.has(wanted, asked.header(name)?).then_some(1),
            None => word(asked.header(name)?),
        });
    let decided = by_header.or_else(|| word(asked.cookie(rules.cookie.as_ref()?)?));
    decided.map_or_else(
        || rand::random_ratio(rules.fraction.0, rules.fraction.1),
        |word| word == 1,
    )
}

/// The rules of one of the names that match a host.
#[derive(Clone, Copy)]
struct Level<'a> {
    host: &'a Host,
    /// The length of the name.
    precision: usize,
    /// Whether a wildcard stands for several labels, which it does not in an Ingress.
    is_deep: bool,
}

/// The search for one request.
struct Search<'a> {
    table: &'a Table,
    socket: Socket,
    reservations: &'a Reservations,
    host: &'a str,
    asked: &'a Asked<'a>,
}

impl Index {
    fn detach(&mut self, key: &RouteKey, rules: Option<Detached>) {
        let mut all = self.detached.remove(&key.1).unwrap_or_default();
        match rules {
            Some(rules) => all.insert(key.clone(), Arc::new(rules)),
            None => all.remove(key),
        };
        if !all.is_empty() {
            self.detached.insert(key.1.clone(), all);
        }
    }

    fn add_detached(&self, host: &str, asked: &Asked<'_>, found: &mut Found) {
        let Some(chosen) = found.entry.as_ref().filter(|entry| !is_challenge(entry)) else {
            return;
        };
        let all = self
            .detached
            .get(chosen.namespace())
            .into_iter()
            .flat_map(|all| all.values());
        let taken = (&**chosen, found.precision.unwrap_or(0));
        for entry in all.filter_map(|one| one.covering(host, asked, taken)) {
            let mut known = found.restricted.iter().chain(&found.entry);
            if !known.any(|one| Arc::ptr_eq(one.origin(), entry.origin())) {
                found.restricted.push(entry.clone());
            }
        }
    }

    fn compile(&mut self, key: &(Socket, Box<str>), writer: &Writer) {
        let (socket, host) = (key.0, &*key.1);
        let all = writer.hosts.get(key).into_iter().flat_map(BTreeMap::values);
        let allowed = all.filter(|one| {
            self.reservations
                .allows(host, &one.rules.set.origin.precedence.namespace)
        });
        let (compiled, name) = (
            Host::of((socket, host), allowed),
            host.trim_start_matches('*'),
        );
        let table = self.tables.entry(socket).or_default();
        match compiled {
            Some(compiled) => table.insert(name.into(), Arc::new(compiled)),
            None => table.remove(name),
        };
        if table.is_empty() {
            self.tables.remove(&socket);
        }
    }

    fn route(&self, socket: Socket, host: &str, asked: &Asked<'_>) -> Found {
        let reservations = &*self.reservations;
        let search = self.tables.get(&socket).map(|table| Search {
            table,
            socket,
            reservations,
            host,
            asked,
        });
        let mut found = search.map(|search| search.run()).unwrap_or_default();
        if found.entry.is_none() && socket.is_standard() {
            found.entry = self
                .default
                .clone()
                .filter(|one| reservations.allows(host, one.namespace()));
        }
        if !self.detached.is_empty() {
            self.add_detached(host, asked, &mut found);
        }
        found
    }
}

impl<'a> Search<'a> {
    /// The most specific first. Each is looked up on demand.
    fn levels(&self) -> impl Iterator<Item = Level<'a>> {
        let (table, host) = (self.table, self.host);
        let parents = host.bytes().enumerate().filter(|(_, byte)| *byte == b'.');
        let parents = parents
            .enumerate()
            .map(|(depth, (at, _))| (&host[at..], depth > 0));
        let parents = parents.filter(|(name, _)| name.len() <= HOST_BYTES_MAX);
        let names = [(host, false)]
            .into_iter()
            .chain(parents)
            .chain([("", false)]);
        names.filter_map(move |(name, is_deep)| {
            let host = table.get(name).filter(|host| !is_deep || host.has_routes)?;
            let precision = name.len();
            Some(Level {
                host,
                precision,
                is_deep,
            })
        })
    }

    fn is_eligible(&self, level: Level<'_>, entry: &Entry) -> bool {
        !(level.is_deep && entry.is_ingress())
            && self.reservations.allows(self.host, entry.namespace())
            && entry.options.reaches(self.socket, self.host)
    }

    fn run(&self) -> Found {
        let (path, mut has_restrictions) = (path::normalize(self.asked.path.as_bytes()), false);
        let matched = self.levels().find_map(|level| {
            has_restrictions |= level.host.has_restrictions();
            let eligible = |entry: &Entry| self.is_eligible(level, entry);
            Some((level, level.host.find(&path, self.asked, eligible)?))
        });
        // A default backend beside rules gets no host that another object names more specifically.
        let default = || {
            let level = self.levels().next()?;
            Some((
                level,
                level
                    .host
                    .default
                    .as_ref()
                    .filter(|one| self.is_eligible(level, one))?,
            ))
        };
        let chosen = matched.or_else(default);
        let entry = chosen.map(|(_, entry)| entry);
        let is_certain = !has_restrictions && self.is_unambiguous();
        // The gateway responds to a challenge itself.
        let restricted = match is_certain || entry.is_some_and(|entry| is_challenge(entry)) {
            true => Vec::new(),
            false => self.restrictions(matched, entry),
        };
        let canary = matched.and_then(|(level, entry)| level.host.canary(entry));
        Found {
            entry: entry.cloned(),
            canary: canary.filter(|canary| takes(canary, self.asked)).cloned(),
            restricted,
            resolved: matched.and_then(|(_, entry)| entry.resolved(self.asked.path)),
            has_tls: chosen.is_some_and(|(level, _)| level.host.has_tls),
            precision: matched.map(|(level, _)| level.precision),
        }
    }

    fn is_unambiguous(&self) -> bool {
        path::is_plain(self.asked.path.as_bytes()) && self.asked.path.is_ascii()
    }

    /// The restricted rules that some reading of the path would meet instead of the `matched` one: one of each object, except
    /// that of the `chosen` rule.
    fn restrictions(
        &self,
        matched: Option<(Level<'_>, &Arc<Entry>)>,
        chosen: Option<&Arc<Entry>>,
    ) -> Vec<Arc<Entry>> {
        let (path, mut all) = (self.asked.path, Vec::new());
        let (mut folded, mut passed) = (None, None::<&Entry>);
        for level in self.levels() {
            let own = matched
                .and_then(|(of, entry)| std::ptr::eq(of.host, level.host).then_some(&**entry));
            if level.host.has_restrictions() {
                let folded = &*folded.get_or_insert_with(|| Folded::of(path));
                // Routing has tried the path's own spelling.
                let text = LazyCell::new(|| folded.text());
                let matches = |pattern: &Pattern| {
                    *text != path && self.asked.evaluate(pattern, text.as_bytes())
                };
                let is_certain =
                    |entry: &&Entry| !folded.is_ambiguous && entry.matches_literally(path);
                let applies =
                    |entry: &Entry| self.is_eligible(level, entry) && entry.accepts(self.asked);
                all.extend(match passed {
                    None => {
                        level
                            .host
                            .restrictions((folded, matches), own.filter(is_certain), applies)
                    }
                    Some(entry) if is_certain(&entry) => Vec::new(),
                    // A reading that leaves the rule falls to this level, but still reaches the rule's application.
                    Some(entry) => (level.host).restrictions((folded, matches), None, |one| {
                        one.namespace() == entry.namespace() && applies(one)
                    }),
                });
            }
            passed = passed.or(own);
            if passed.is_some() && self.is_unambiguous() {
                break;
            }
        }
        let mut seen = AHashSet::from_iter(chosen.map(|entry| Arc::as_ptr(entry.origin())));
        all.retain(|entry| seen.insert(Arc::as_ptr(entry.origin())));
        all.into_iter().cloned().collect()
    }
}
