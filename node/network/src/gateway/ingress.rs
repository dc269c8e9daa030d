//! Translates an Ingress into the gateway's rules.

use super::path::normalize;
use super::restriction::{Folded, Restriction};
use crate::table::PortRef;
use euston_api::exposure::ingress_restriction;
use euston_api::gateway::{Precedence, restricted_extent, uses_regex};
use euston_api::ingress::{ACME_CHALLENGE_GROUP, ACME_CHALLENGE_KIND};
use k8s_openapi::api::networking::v1::{Ingress, IngressBackend};
use std::collections::BTreeMap;
use std::sync::Arc;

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

/// One path of a host.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Rule {
    /// In normal form. A prefix has no slash at its end, so the root is empty.
    pub(super) path: Box<[u8]>,
    pub(super) is_exact: bool,
    pub(super) route: Route,
    pub(super) restriction: Option<Box<Restriction>>,
    /// See [`Restriction::rank`].
    pub(super) rank: (usize, bool),
}

/// The part of an Ingress that routing depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IngressDef {
    pub(super) precedence: Precedence,
    /// By host, which is empty for any.
    pub(super) rules: BTreeMap<Box<str>, Vec<Arc<Rule>>>,
    pub(super) default: Option<Route>,
}

impl IngressDef {
    /// Reads an Ingress; `None` for one without a name, which no API server stores.
    pub fn from_api(ingress: &Ingress) -> Option<Self> {
        let (meta, spec) = (&ingress.metadata, ingress.spec.as_ref()?);
        meta.namespace.as_ref().and(meta.name.as_ref())?;
        let precedence = Precedence::of(ingress);
        let restricted = ingress_restriction(ingress).map(|key| Backend::Restricted(key.into()));
        let annotations = meta.annotations.as_ref();
        let has = |key: &str, value: &str| {
            annotations.is_some_and(|all| all.get(key).is_some_and(|text| text == value))
        };
        let route = |backend| Route {
            namespace: precedence.namespace.clone(),
            ingress: precedence.name.clone(),
            backend: restricted.clone().unwrap_or_else(|| Backend::read(backend)),
            force_tls: has(FORCE_TLS, "true") || has(ALLOW_HTTP, "false"),
        };
        let uses_regex = uses_regex(ingress);
        let mut rules = BTreeMap::<Box<str>, Vec<_>>::new();
        for rule in spec.rules.iter().flatten() {
            let of_host = rules
                .entry(rule.host.as_deref().unwrap_or_default().into())
                .or_default();
            for one in rule.http.iter().flat_map(|http| &http.paths) {
                let (text, is_exact) =
                    (one.path.as_deref().unwrap_or("/"), one.path_type == "Exact");
                let path = normalize(text.as_bytes());
                let restriction = restricted.is_some().then(|| {
                    let (start, extent) = restricted_extent(one, uses_regex);
                    Box::new(Restriction::new(&start, extent))
                });
                of_host.push(Arc::new(Rule {
                    // Prefixes match whole path elements, so a trailing slash is ignored.
                    path: path
                        .strip_suffix(b"/")
                        .filter(|_| !is_exact)
                        .unwrap_or(&path)
                        .into(),
                    is_exact,
                    route: route(&one.backend),
                    restriction,
                    rank: (Folded::of(text).len(), is_exact),
                }));
            }
        }
        Some(Self {
            default: spec.default_backend.as_ref().map(route),
            precedence,
            rules,
        })
    }
}
