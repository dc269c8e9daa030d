//! Matches a request to a Service. Follows
//! <https://kubernetes.io/docs/concepts/services-networking/ingress/#path-types>.
//!
//! Hosts are tried from the most specific: the exact name, a wildcard, then rules without a host.
//! Within a host, an exact path wins, then the longest prefix. If two Ingresses claim the same
//! path, the older one wins. Unmatched requests go to a default backend. `ImplementationSpecific`
//! paths are treated as prefixes.

use crate::table::PortRef;
use ahash::{AHashMap, RandomState};
use arc_swap::ArcSwap;
use euston_api::exposure::ingress_restriction;
use euston_api::ingress::{ACME_CHALLENGE_GROUP, ACME_CHALLENGE_KIND};
use k8s_openapi::api::networking::v1::{Ingress, IngressBackend};
use parking_lot::Mutex;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Annotation on an Ingress: `true` redirects plain HTTP requests to `https://`.
pub const FORCE_TLS: &str = "euston.dev/force-tls";
/// `false` has the same effect.
const ALLOW_HTTP: &str = "kubernetes.io/ingress.allow-http";

/// Where requests go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Backend {
    /// To a Service of the Ingress's namespace.
    Service(Arc<str>, PortRef),
    /// To the gateway itself, which responds to an ACME challenge with this key authorization.
    AcmeChallenge(Arc<str>),
    /// Nowhere: the annotation with this key restricts access, and the gateway cannot enforce it.
    Restricted(Arc<str>),
    /// To a resource backend, which the gateway does not support.
    Unknown,
}

impl Backend {
    fn read(backend: &IngressBackend) -> Self {
        let Some(service) = &backend.service else {
            return match &backend.resource {
                Some(resource)
                    if resource.kind == ACME_CHALLENGE_KIND
                        && resource.api_group.as_deref() == Some(ACME_CHALLENGE_GROUP) =>
                {
                    Self::AcmeChallenge(resource.name.as_str().into())
                }
                _ => Self::Unknown,
            };
        };
        let port = service.port.clone().unwrap_or_default();
        let number = port.number.and_then(|number| u16::try_from(number).ok());
        let port = match (number, port.name) {
            (Some(number), _) if number > 0 => PortRef::Number(number),
            (_, name) => PortRef::Name(name.unwrap_or_default().into()),
        };
        Self::Service(service.name.as_str().into(), port)
    }
}

/// What a request was matched with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The Ingress's namespace, which is its Services' too.
    pub namespace: Arc<str>,
    /// Its name, for messages.
    pub ingress: Arc<str>,
    /// The destination.
    pub backend: Backend,
    /// Only over TLS.
    pub force_tls: bool,
}

/// The order of precedence: creation time in seconds, namespace, name.
type Age = (i64, Arc<str>, Arc<str>);

/// Host (empty for any), path, whether the match is exact, and backend.
type PathRule = (Box<str>, Box<[u8]>, bool, Backend);

/// The part of an Ingress that routing depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IngressDef {
    age: Age,
    paths: Vec<PathRule>,
    /// Hosts of its rules, those without paths too.
    hosts: Vec<Box<str>>,
    default: Option<Backend>,
    force_tls: bool,
}

impl IngressDef {
    /// Reads an Ingress; `None` for one without a name, which no API server stores.
    pub fn from_api(ingress: &Ingress) -> Option<Self> {
        let meta = &ingress.metadata;
        let created = meta.creation_timestamp.as_ref();
        let created = created.map_or(0, |time| time.0.as_second());
        let spec = ingress.spec.as_ref()?;
        let restricted = ingress_restriction(ingress).map(|key| Backend::Restricted(key.into()));
        let read = |backend| restricted.clone().unwrap_or_else(|| Backend::read(backend));
        let mut paths = Vec::new();
        let mut hosts = Vec::new();
        for rule in spec.rules.iter().flatten() {
            let host: Box<str> = rule.host.as_deref().unwrap_or_default().into();
            for one in rule.http.iter().flat_map(|http| &http.paths) {
                let exact = one.path_type == "Exact";
                let path = one.path.as_deref().unwrap_or("/").as_bytes();
                // Prefixes match whole path elements, so a trailing slash is ignored.
                let path = if exact {
                    path
                } else {
                    path.strip_suffix(b"/").unwrap_or(path)
                };
                paths.push((host.clone(), path.into(), exact, read(&one.backend)));
            }
            if !hosts.contains(&host) {
                hosts.push(host);
            }
        }
        let annotations = meta.annotations.as_ref();
        let has = |key: &str, value: &str| {
            annotations.is_some_and(|all| all.get(key).is_some_and(|text| text == value))
        };
        Some(Self {
            age: (
                created,
                meta.namespace.as_deref()?.into(),
                meta.name.as_deref()?.into(),
            ),
            paths,
            hosts,
            default: spec.default_backend.as_ref().map(read),
            force_tls: has(FORCE_TLS, "true") || has(ALLOW_HTTP, "false"),
        })
    }

    fn route(&self, backend: &Backend) -> Route {
        Route {
            namespace: self.age.1.clone(),
            ingress: self.age.2.clone(),
            backend: backend.clone(),
            force_tls: self.force_tls,
        }
    }
}

/// The paths of one host.
#[derive(Debug, Default)]
struct Host {
    exact: AHashMap<Box<[u8]>, Route>,
    /// Without a slash at the end; the root is empty.
    prefix: AHashMap<Box<[u8]>, Route>,
    /// The length of the longest prefix. Lookups skip the longer prefixes of a path.
    longest: usize,
    default: Option<Route>,
}

impl Host {
    /// Merges the rules for a host from Ingresses, which come oldest first.
    fn of<'a>(name: &str, ingresses: impl Iterator<Item = &'a Arc<IngressDef>>) -> Self {
        let mut host = Self::default();
        for ingress in ingresses {
            let own = ingress.paths.iter().filter(|(of, ..)| **of == *name);
            for (_, path, exact, backend) in own {
                let paths = if *exact {
                    &mut host.exact
                } else {
                    &mut host.prefix
                };
                let route = || ingress.route(backend);
                paths.entry(path.clone()).or_insert_with(route);
            }
            if let (None, Some(default)) = (&host.default, &ingress.default) {
                host.default = Some(ingress.route(default));
            }
        }
        host.longest = host.prefix.keys().map(|path| path.len()).max().unwrap_or(0);
        host
    }

    fn find(&self, path: &[u8]) -> Option<&Route> {
        if let Some(route) = self.exact.get(path) {
            return Some(route);
        }
        let mut rest = path.strip_suffix(b"/").unwrap_or(path);
        if rest.len() > self.longest {
            // Start at the last slash within the longest prefix; without one, nothing matches.
            let end = rest[..=self.longest].iter().rposition(|b| *b == b'/')?;
            rest = &rest[..end];
        }
        loop {
            if let Some(route) = self.prefix.get(rest) {
                return Some(route);
            }
            rest = &rest[..rest.iter().rposition(|b| *b == b'/')?];
        }
    }
}

type Map<K, V> = imbl::GenericHashMap<K, V, RandomState, imbl::shared_ptr::DefaultSharedPtr>;

#[derive(Clone, Default)]
struct Index {
    hosts: Map<Box<str>, Arc<Host>>,
    /// For what nothing else matches.
    default: Option<Arc<Route>>,
}

#[derive(Default)]
struct Writer {
    ingresses: AHashMap<(Arc<str>, Arc<str>), Arc<IngressDef>>,
    /// By host, the oldest first.
    hosts: AHashMap<Box<str>, BTreeMap<Age, Arc<IngressDef>>>,
    /// Those with a default backend; those that have nothing else come first.
    defaults: BTreeMap<(bool, Age), Arc<IngressDef>>,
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
            let key = (def.age.1.clone(), def.age.2.clone());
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
        let mut changed: Vec<Box<str>> = Vec::new();
        if let Some(old) = &old {
            writer
                .defaults
                .remove(&(!old.hosts.is_empty(), old.age.clone()));
            for host in &old.hosts {
                if let Some(of_host) = writer.hosts.get_mut(host) {
                    of_host.remove(&old.age);
                }
                changed.push(host.clone());
            }
        }
        if let Some(new) = &new {
            if new.default.is_some() {
                let rank = (!new.hosts.is_empty(), new.age.clone());
                writer.defaults.insert(rank, new.clone());
            }
            for host in &new.hosts {
                let of_host = writer.hosts.entry(host.clone()).or_default();
                of_host.insert(new.age.clone(), new.clone());
                changed.push(host.clone());
            }
        }
        let mut index = Index::clone(&self.index.load());
        for host in changed {
            match writer.hosts.get(&host).filter(|all| !all.is_empty()) {
                Some(all) => {
                    let compiled = Arc::new(Host::of(&host, all.values()));
                    index.hosts.insert(host, compiled);
                }
                None => {
                    writer.hosts.remove(&host);
                    index.hosts.remove(&host);
                }
            }
        }
        let default = writer.defaults.values().next();
        index.default = default.and_then(|ingress| {
            let route = ingress.route(ingress.default.as_ref()?);
            Some(Arc::new(route))
        });
        self.index.store(Arc::new(index));
    }

    /// The route of a request; `host` without a port, in any case, `path` as it was sent, without the query.
    pub fn find(&self, host: &str, path: &str) -> Option<Route> {
        let index = self.index.load();
        let host = host.trim_end_matches('.');
        // Most hosts are already in lower case, and need no copy.
        let host = match host.bytes().any(|byte| byte.is_ascii_uppercase()) {
            true => Cow::Owned(host.to_ascii_lowercase()),
            false => Cow::Borrowed(host),
        };
        let own = index.hosts.get(&*host);
        if let Some(route) = own.and_then(|own| own.find(path.as_bytes())) {
            return Some(route.clone());
        }
        let wildcard = host.split_once('.').map(|(_, rest)| format!("*.{rest}"));
        let wildcard = wildcard.and_then(|name| index.hosts.get(&*name));
        let others = [wildcard, index.hosts.get("")];
        let hosts = || own.into_iter().chain(others.into_iter().flatten());
        let found = hosts().find_map(|host| host.find(path.as_bytes()));
        let found = found.or_else(|| hosts().find_map(|host| host.default.as_ref()));
        found.or(index.default.as_deref()).cloned()
    }
}
