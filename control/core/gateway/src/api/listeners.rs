//! Decides which listeners of a Gateway are served, on which sockets and with which certificates.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use euston_api::gateway::Precedence;
use euston_api::selector::LabelSelector;
use ipnet::IpNet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::types::{Gateway, GatewayClass, ListenerSpec, Namespaces, ReferenceGrant};
use super::{GROUP, Refusal};
use crate::annotations::values;
use crate::model::{Kind, Socket};
use crate::placement;

/// Annotation on a GatewayClass: addresses and CIDRs, from which each of its Gateways gets its own address.
pub const ADDRESSES: &str = "euston.dev/addresses";
/// A listener must not take the port that a Service gets later.
const NODE_PORTS: RangeInclusive<u16> = 30_000..=32_767;
const KINDS: [Kind; 2] = [Kind::HttpRoute, Kind::GrpcRoute];

/// The namespace and name of a Secret.
pub type SecretName = (Arc<str>, Arc<str>);

/// A Gateway of one of this gateway's classes.
#[derive(Debug, Clone, PartialEq)]
pub struct Resolved {
    /// Its age, namespace and name.
    pub precedence: Precedence,
    /// Why none of its listeners is served.
    pub refusal: Option<Refusal>,
    /// In the order of its spec.
    pub listeners: Vec<Listener>,
}

/// One listener.
#[derive(Debug, Clone, PartialEq)]
pub struct Listener {
    /// Its name.
    pub name: String,
    /// Its port.
    pub port: i64,
    /// Empty for any.
    pub hostname: String,
    /// Why it is not accepted.
    pub refusal: Option<Refusal>,
    /// Whether that is a conflict with another listener.
    pub is_conflicted: bool,
    /// Its first reference that cannot be followed.
    pub unresolved: Option<Refusal>,
    /// The kinds of routes that may attach.
    pub kinds: Vec<Kind>,
    /// Its permitted certificates.
    pub certificates: Vec<SecretName>,
    /// Where it is served. Empty if it is not, or has no address yet.
    pub sockets: Vec<Socket>,
    pub(super) namespaces: Namespaces,
}

pub(crate) fn precedence(meta: &ObjectMeta) -> Precedence {
    let created = meta.creation_timestamp.as_ref();
    Precedence {
        created: created.map_or(0, |time| time.0.as_second()),
        namespace: meta.namespace.as_deref().unwrap_or_default().into(),
        name: meta.name.as_deref().unwrap_or_default().into(),
    }
}

/// The addresses of a class's Gateways. Empty if they share those of the nodes.
///
/// # Errors
/// Why the class is not accepted.
pub fn address_pool(class: &GatewayClass) -> Result<Vec<IpNet>, Refusal> {
    let invalid = |why| Refusal::new("InvalidParameters", why);
    if class.spec.parameters_ref.is_some() {
        return Err(invalid(
            "The gateway has no parameters; remove the class's spec.parametersRef".to_owned(),
        ));
    }
    let annotations = class.metadata.annotations.as_ref();
    let list = annotations.and_then(|all| all.get(ADDRESSES));
    values::ranges(list.map_or("", |list| list.trim())).map_err(|why| {
        invalid(format!(
            "The class's annotation {ADDRESSES} is invalid: {why}"
        ))
    })
}

impl Gateway {
    /// The addresses in its status that are in the pool.
    pub fn own_addresses(&self, pool: &[IpNet]) -> Vec<IpAddr> {
        let all = self.status["addresses"].as_array().into_iter().flatten();
        let all = all.filter_map(|address| address["value"].as_str()?.parse().ok());
        all.filter(|ip: &IpAddr| pool.iter().any(|range| range.contains(ip)))
            .collect()
    }

    /// The Secrets that its HTTPS listeners name, each with the listener's host name.
    pub fn secrets(&self) -> impl Iterator<Item = (SecretName, Option<&str>)> {
        let namespace = self.metadata.namespace.as_deref().unwrap_or_default();
        let listeners = self
            .spec
            .listeners
            .iter()
            .filter(|one| one.protocol == "HTTPS");
        listeners.flat_map(move |listener| {
            let all = listener.tls.iter().flat_map(|tls| &tls.certificate_refs);
            all.filter(|one| one.is_core("Secret")).map(move |one| {
                let name = one.name.as_deref().unwrap_or_default();
                let secret = (
                    one.namespace.as_deref().unwrap_or(namespace).into(),
                    name.into(),
                );
                (secret, listener.hostname.as_deref())
            })
        })
    }
}

impl Listener {
    /// Whether it depends on the labels of namespaces.
    pub fn selects_namespaces(&self) -> bool {
        self.namespaces.from.as_deref() == Some("Selector")
    }

    pub(super) fn selector(&self) -> LabelSelector {
        LabelSelector::from_api(self.namespaces.selector.as_ref())
            .unwrap_or_else(|_| LabelSelector::nothing())
    }
}

/// `grants` returns those of a namespace. `None` if the Gateway belongs to another controller.
pub fn resolve(
    gateway: &Gateway,
    class: &GatewayClass,
    grants: impl Fn(&str) -> Vec<Arc<ReferenceGrant>>,
) -> Option<Resolved> {
    class.is_ours().then_some(())?;
    let (precedence, pool) = (precedence(&gateway.metadata), address_pool(class));
    let refusal = pool.clone().err().or_else(|| refusal(gateway));
    let pool = pool.unwrap_or_default();
    let addresses: Vec<_> = match pool.is_empty() {
        _ if refusal.is_some() => Vec::new(),
        // It must not be served at the nodes' addresses if it asks for another.
        true if gateway.spec.addresses.iter().any(|one| one.value.is_some()) => Vec::new(),
        true => vec![None],
        false => gateway.own_addresses(&pool).into_iter().map(Some).collect(),
    };
    let listeners = gateway.spec.listeners.iter().map(|spec| {
        let (conflict, tls) = (conflict(gateway, spec), spec.protocol == "HTTPS");
        let unsupported = unsupported(gateway, spec, pool.is_empty());
        let (kinds, bad_kind) = kinds(spec);
        let (certificates, bad_certificate) = certificates(spec, &precedence.namespace, &grants);
        let is_conflicted = unsupported.is_none() && conflict.is_some();
        let refusal = unsupported.or(conflict);
        let is_served = refusal.is_none() && !(tls && certificates.is_empty());
        let port = u16::try_from(spec.port).unwrap_or_default();
        let sockets = addresses.iter().filter(|_| is_served);
        Listener {
            name: spec.name.clone(),
            port: spec.port,
            hostname: spec
                .hostname
                .as_deref()
                .unwrap_or_default()
                .to_ascii_lowercase(),
            refusal,
            is_conflicted,
            unresolved: bad_certificate.or(bad_kind),
            kinds,
            certificates,
            sockets: sockets
                .map(|&address| Socket { address, port, tls })
                .collect(),
            namespaces: spec.allowed_routes.namespaces.clone(),
        }
    });
    Some(Resolved {
        listeners: listeners.collect(),
        precedence,
        refusal,
    })
}

fn refusal(gateway: &Gateway) -> Option<Refusal> {
    if let Some(key) = gateway
        .metadata
        .annotations
        .iter()
        .flat_map(placement::misplaced)
        .next()
    {
        let why = format!(
            "A Gateway cannot enforce {key}, so its listeners are closed; {}",
            placement::REMEDY
        );
        return Some(Refusal::new("Invalid", why));
    }
    if !gateway.spec.infrastructure["parametersRef"].is_null() {
        let why = "The gateway has no parameters; remove spec.infrastructure.parametersRef";
        return Some(Refusal::new("InvalidParameters", why));
    }
    let mut types = gateway.spec.addresses.iter().flat_map(|one| &one.r#type);
    let other = types.find(|name| *name != "IPAddress")?;
    let why = format!("Addresses of the type {other} are not supported; use IPAddress");
    Some(Refusal::new("UnsupportedAddress", why))
}

fn is_http(spec: &ListenerSpec) -> bool {
    matches!(&*spec.protocol, "HTTP" | "HTTPS")
}

fn unsupported(gateway: &Gateway, spec: &ListenerSpec, is_shared: bool) -> Option<Refusal> {
    let (tls, port) = (
        spec.protocol == "HTTPS",
        u16::try_from(spec.port).unwrap_or(0),
    );
    let mode = spec.tls.as_ref().and_then(|tls| tls.mode.as_deref());
    let checks_clients = !gateway.spec.tls["frontend"].is_null()
        || spec.tls.iter().any(|tls| tls.frontend_validation.is_some());
    let (reason, why) = if !is_http(spec) {
        (
            "UnsupportedProtocol",
            "Only HTTP and HTTPS are supported; use a LoadBalancer Service for TCP, TLS and UDP",
        )
    } else if tls && mode == Some("Passthrough") {
        (
            "UnsupportedProtocol",
            "An HTTPS listener must have the mode Terminate",
        )
    } else if tls && checks_clients {
        (
            "UnsupportedValue",
            "The gateway cannot check client certificates, so this listener serves no client",
        )
    } else if port == 0 || (is_shared && NODE_PORTS.contains(&port)) {
        (
            "PortUnavailable",
            "The ports from 30000 to 32767 are node ports",
        )
    } else if is_shared && port == (if tls { 80 } else { 443 }) {
        (
            "PortUnavailable",
            "On the nodes' addresses, port 80 is for HTTP and 443 for HTTPS",
        )
    } else {
        return None;
    };
    Some(Refusal::new(reason, why))
}

fn conflict(gateway: &Gateway, spec: &ListenerSpec) -> Option<Refusal> {
    let others = gateway
        .spec
        .listeners
        .iter()
        .filter(|other| !std::ptr::eq(*other, spec));
    others
        .filter(|other| other.port == spec.port && is_http(other))
        .find_map(|other| {
            let (reason, what) = match other.protocol == spec.protocol {
                false => ("ProtocolConflict", "another protocol"),
                true if other.hostname == spec.hostname => {
                    ("HostnameConflict", "the same host name")
                }
                true => return None,
            };
            let why = format!("The listener {} has {what} on this port", other.name);
            Some(Refusal::new(reason, why))
        })
}

fn kinds(spec: &ListenerSpec) -> (Vec<Kind>, Option<Refusal>) {
    let supported = KINDS.into_iter().filter(|_| is_http(spec));
    if spec.allowed_routes.kinds.is_empty() {
        return (supported.collect(), None);
    }
    let (mut kinds, mut bad) = (Vec::new(), None);
    for wanted in &spec.allowed_routes.kinds {
        let name = wanted.kind.as_deref().unwrap_or_default();
        let is_own = wanted.group.as_deref().is_none_or(|group| group == GROUP);
        match supported.clone().find(|kind| is_own && kind.name() == name) {
            Some(kind) => kinds.push(kind),
            None => {
                let why = format!(
                    "{name} is not supported; HTTP and HTTPS listeners take HTTPRoute and GRPCRoute"
                );
                bad.get_or_insert(Refusal::new("InvalidRouteKinds", why));
            }
        }
    }
    (kinds, bad)
}

fn certificates(
    spec: &ListenerSpec,
    namespace: &str,
    grants: impl Fn(&str) -> Vec<Arc<ReferenceGrant>>,
) -> (Vec<SecretName>, Option<Refusal>) {
    let (mut found, mut bad) = (Vec::new(), None);
    if spec.protocol != "HTTPS" {
        return (found, bad);
    }
    let invalid = || {
        Refusal::new(
            "InvalidCertificateRef",
            "tls.certificateRefs must name Secrets",
        )
    };
    for one in spec.tls.iter().flat_map(|tls| &tls.certificate_refs) {
        let name = one.name.as_deref().unwrap_or_default();
        let there = one.namespace.as_deref().unwrap_or(namespace);
        let allows =
            |grant: &Arc<ReferenceGrant>| grant.allows(("Gateway", namespace), ("Secret", name));
        if !one.is_core("Secret") {
            bad.get_or_insert_with(invalid);
        } else if there != namespace && !grants(there).iter().any(allows) {
            let why =
                format!("No ReferenceGrant in the namespace {there} allows the Secret {name}");
            bad.get_or_insert(Refusal::new("RefNotPermitted", why));
        } else {
            found.push((there.into(), name.into()));
        }
    }
    let bad = bad.or_else(|| found.is_empty().then(invalid));
    (found, bad)
}
