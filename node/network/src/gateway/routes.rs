//! Matches a request to a Service. Follows
//! <https://kubernetes.io/docs/concepts/services-networking/ingress/#path-types>.
//!
//! Hosts are tried from the most specific: the exact name, a wildcard, then rules without a host.
//! Within a host, an exact path wins, then the longest prefix. If two Ingresses claim the same
//! path, the older one wins. Unmatched requests go to a default backend. `ImplementationSpecific`
//! paths are treated as prefixes. Paths are compared in [normal form](path::normalize).

use super::host::Host;
use super::ingress::{Backend, IngressDef, Route, Rule};
use super::path;
use super::restriction::Folded;
use ahash::{AHashMap, RandomState};
use arc_swap::ArcSwap;
use euston_api::gateway::{Precedence, Reservations, wildcard_of};
use k8s_openapi::api::networking::v1::Ingress;
use parking_lot::Mutex;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

type Map<K, V> = imbl::GenericHashMap<K, V, RandomState, imbl::shared_ptr::DefaultSharedPtr>;

#[derive(Clone, Default)]
struct Index {
    hosts: Map<Box<str>, Arc<Host>>,
    /// For what nothing else matches.
    default: Option<Route>,
    reservations: Arc<Reservations>,
}

#[derive(Default)]
struct Writer {
    ingresses: AHashMap<(Arc<str>, Arc<str>), Arc<IngressDef>>,
    /// By host, the oldest first.
    hosts: AHashMap<Box<str>, BTreeMap<Precedence, Arc<IngressDef>>>,
    /// The default backends of Ingresses without rules.
    defaults: BTreeMap<Precedence, Route>,
}

/// All Ingresses that the gateway serves. A change rebuilds only the hosts that it affects.
#[derive(Default)]
pub struct Routes {
    index: ArcSwap<Index>,
    writer: Mutex<Writer>,
    loading: AtomicBool,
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
        if let Some(def) = IngressDef::from_api(ingress) {
            let key = (
                def.precedence.namespace.clone(),
                def.precedence.name.clone(),
            );
            self.replace(key, Some(def));
        }
    }

    /// Removes an Ingress.
    pub fn remove(&self, namespace: &str, name: &str) {
        self.replace((namespace.into(), name.into()), None);
    }

    fn replace(&self, key: (Arc<str>, Arc<str>), new: Option<IngressDef>) {
        let mut writer = self.writer.lock();
        let writer = &mut *writer;
        let new = new.map(Arc::new);
        let old = match &new {
            Some(new) => writer.ingresses.insert(key, new.clone()),
            None => writer.ingresses.remove(&key),
        };
        if old == new {
            return;
        }
        if let Some(old) = &old {
            writer.defaults.remove(&old.precedence);
            for host in old.rules.keys() {
                if let Some(of_host) = writer.hosts.get_mut(host) {
                    of_host.remove(&old.precedence);
                    if of_host.is_empty() {
                        writer.hosts.remove(host);
                    }
                }
            }
        }
        if let Some(new) = &new {
            if let Some(default) = new.default.clone().filter(|_| new.rules.is_empty()) {
                writer.defaults.insert(new.precedence.clone(), default);
            }
            for host in new.rules.keys() {
                let of_host = writer.hosts.entry(host.clone()).or_default();
                of_host.insert(new.precedence.clone(), new.clone());
            }
        }
        let mut index = Index::clone(&self.index.load());
        for host in old.iter().chain(&new).flat_map(|def| def.rules.keys()) {
            index.compile(host, writer);
        }
        index.default = writer.defaults.values().next().cloned();
        self.index.store(Arc::new(index));
    }

    /// Replaces the reserved hosts.
    #[doc(hidden)]
    pub fn reserve(&self, reservations: Arc<Reservations>) {
        let writer = self.writer.lock();
        let mut index = Index::clone(&self.index.load());
        index.reservations = reservations;
        writer
            .hosts
            .keys()
            .for_each(|host| index.compile(host, &writer));
        self.index.store(Arc::new(index));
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
        let (index, host) = (self.index.load(), canonical(host));
        let matched = index.rule(&host, &path::normalize(path.as_bytes()));
        let route = matched
            .map(|(_, rule)| &rule.route)
            .or_else(|| index.default_for(&host));
        // The gateway responds to a challenge itself.
        if route.is_some_and(|route| matches!(route.backend, Backend::AcmeChallenge(_))) {
            return route.cloned();
        }
        index.restriction(&host, path, matched).or(route).cloned()
    }

    /// The path to forward instead of one that matches its rule only when it is resolved. An application that does not
    /// resolve `/private/../public` would serve a path that the rule does not expose.
    pub(super) fn resolved_path(&self, host: &str, path: &str) -> Option<Vec<u8>> {
        let path = Some(path.as_bytes()).filter(|path| !path::is_plain(path))?;
        let index = self.index.load();
        let (_, rule) = index.rule(&canonical(host), &path::normalize(path))?;
        (!matches(rule, &path::decode(path))).then(|| path::resolve(path))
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

fn matches(rule: &Rule, path: &[u8]) -> bool {
    let rest = path.strip_prefix(&*rule.path);
    rest.is_some_and(|rest| rest.is_empty() || (!rule.is_exact && rest.starts_with(b"/")))
}

/// Whether the path matches the rule however often an application decodes it.
fn matches_literally(rule: &Rule, path: &str) -> bool {
    let needs_escapes = || !rule.path.iter().all(u8::is_ascii_graphic);
    matches(rule, path.as_bytes())
        || (needs_escapes() && matches(rule, &path::decode(path.as_bytes())))
}

impl Index {
    fn compile(&mut self, host: &str, writer: &Writer) {
        let all = writer
            .hosts
            .get(host)
            .into_iter()
            .flat_map(BTreeMap::values);
        let allowed = all.filter(|def| self.reservations.allows(host, &def.precedence.namespace));
        match Host::of(host, allowed) {
            Some(compiled) => self.hosts.insert(host.into(), Arc::new(compiled)),
            None => self.hosts.remove(host),
        };
    }

    /// The entries that match a host, the most specific first. Each is looked up on demand.
    fn levels<'a>(&'a self, host: &str) -> impl Iterator<Item = &'a Host> {
        let found = (0..3).filter_map(move |level| match level {
            0 => self.hosts.get(host),
            1 => self.hosts.get(&*wildcard_of(host)?),
            _ => self.hosts.get(""),
        });
        found.map(|host| &**host)
    }

    fn rule(&self, host: &str, path: &[u8]) -> Option<(&Host, &Rule)> {
        let mut found = self
            .levels(host)
            .filter_map(|level| Some((level, level.find(path)?)));
        found.find(|(_, rule)| self.reservations.allows(host, &rule.route.namespace))
    }

    /// A default backend beside rules gets no host that another Ingress names more specifically.
    fn default_for(&self, host: &str) -> Option<&Route> {
        let own = self
            .levels(host)
            .next()
            .and_then(|level| level.default.as_ref());
        let mut defaults = own.into_iter().chain(&self.default);
        defaults.find(|route| self.reservations.allows(host, &route.namespace))
    }

    /// The route of a restriction that some reading of the path would meet instead of the `matched` rule.
    fn restriction(
        &self,
        host: &str,
        path: &str,
        matched: Option<(&Host, &Rule)>,
    ) -> Option<&Route> {
        let allowed = |route: &Route| self.reservations.allows(host, &route.namespace);
        let (mut folded, mut passed) = (None, None::<&Rule>);
        for level in self.levels(host) {
            let own = matched.and_then(|(of, rule)| std::ptr::eq(of, level).then_some(rule));
            if level.has_restrictions() {
                let folded = folded.get_or_insert_with(|| Folded::of(path));
                let is_certain =
                    |rule: &&Rule| !folded.is_ambiguous && matches_literally(rule, path);
                let found = match passed {
                    None => level.restriction(folded, own.filter(is_certain), allowed),
                    Some(rule) if is_certain(&rule) => None,
                    // A reading that leaves the rule falls to this level, but still reaches the rule's application.
                    Some(rule) => level.restriction(folded, None, |route| {
                        route.namespace == rule.route.namespace
                    }),
                };
                if found.is_some() {
                    return found;
                }
            }
            passed = passed.or(own);
            if passed.is_some() && path::is_plain(path.as_bytes()) && path.is_ascii() {
                break;
            }
        }
        None
    }
}
