//! The released views of an Ingress and its rules.

use crate::table::PortRef;
use euston_gateway::annotations::{self, Defaults};
use euston_gateway::model::{Port, Rule, Rules, Target};
use euston_gateway::policy::HttpsOnly;
use k8s_openapi::api::networking::v1::Ingress;
use std::sync::Arc;

/// Annotation on an Ingress: `true` redirects plain HTTP requests to `https://`.
pub const FORCE_TLS: &str = annotations::FORCE_TLS;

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

pub(super) fn port_ref(port: &Port) -> PortRef {
    match port {
        Port::Number(number) => PortRef::Number(*number),
        Port::Name(name) => PortRef::Name((**name).into()),
    }
}

impl Route {
    pub(super) fn of(rule: &Rule) -> Self {
        let (origin, first) = (&rule.origin, rule.action.backends.first());
        let backend = match (&origin.policy.unenforced, first.map(|one| &one.target)) {
            (Some(key), _) => Backend::Restricted(key.clone()),
            (_, Some(Target::Service(to))) => Backend::Service(to.name.clone(), port_ref(&to.port)),
            (_, Some(Target::AcmeChallenge(text))) => Backend::AcmeChallenge(text.clone()),
            _ => Backend::Unknown,
        };
        Self {
            namespace: origin.precedence.namespace.clone(),
            ingress: origin.precedence.name.clone(),
            backend,
            force_tls: origin.policy.https_only == HttpsOnly::Always,
        }
    }
}

/// The part of an Ingress that routing depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IngressDef(pub(super) Rules);

impl IngressDef {
    /// Reads an Ingress; `None` for one without a name, which no API server stores.
    pub fn from_api(ingress: &Ingress) -> Option<Self> {
        euston_gateway::ingress::translate(ingress, Defaults::Euston).map(Self)
    }
}
