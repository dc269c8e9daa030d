//! The status of GatewayClasses, Gateways and routes. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

use euston_api::gateway::Reservations;
use euston_api::ingress::CONTROLLER;
use euston_gateway::api::{
    self, GROUP, Gateway, GatewayClass, Listener, Parent, Refusal, Resolved, Translation,
};
use euston_gateway::model::Socket;
use jiff::Timestamp;
use serde_json::{Value, json};

/// As the conformance suite names them, in its order.
const FEATURES: &str = "GRPCRoute GRPCRouteNamedRouteRule Gateway GatewayPort8080 HTTPRoute HTTPRoute303RedirectStatusCode \
    HTTPRoute307RedirectStatusCode HTTPRoute308RedirectStatusCode HTTPRouteBackendProtocolH2C HTTPRouteBackendProtocolWebSocket \
    HTTPRouteBackendRequestHeaderModification HTTPRouteBackendTimeout HTTPRouteCORS HTTPRouteDestinationPortMatching \
    HTTPRouteHostRewrite HTTPRouteMethodMatching HTTPRouteNamedRouteRule HTTPRouteParentRefPort HTTPRoutePathRedirect \
    HTTPRoutePathRewrite HTTPRoutePortRedirect HTTPRouteQueryParamMatching HTTPRouteRequestMirror HTTPRouteRequestMultipleMirrors \
    HTTPRouteRequestPercentageMirror HTTPRouteRequestTimeout HTTPRouteResponseHeaderModification HTTPRouteSchemeRedirect ReferenceGrant";
/// The bounds of the lists in a status.
const ADDRESSES_MAX: usize = 16;
const PARENTS_MAX: usize = 32;

/// Makes the conditions of one version of an object.
#[derive(Clone, Copy)]
pub(super) struct Stamp {
    pub(super) generation: Option<i64>,
    pub(super) now: Timestamp,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

impl Stamp {
    /// `old` holds the previous conditions.
    fn condition(
        self,
        old: &Value,
        (name, is_true): (&str, bool),
        reason: &str,
        message: &str,
    ) -> Value {
        let status = if is_true { "True" } else { "False" };
        let same =
            items(&old["conditions"]).find(|one| one["type"] == name && one["status"] == status);
        let since = same.map_or_else(
            || format!("{:.0}", self.now).into(),
            |one| one["lastTransitionTime"].clone(),
        );
        json!({
            "type": name, "status": status, "reason": reason, "message": message,
            "observedGeneration": self.generation.unwrap_or_default(), "lastTransitionTime": since,
        })
    }

    /// A condition that is true unless there is a refusal.
    fn unless(self, old: &Value, name: &str, refusal: Option<&Refusal>) -> Value {
        match refusal {
            Some(refusal) => self.condition(old, (name, false), refusal.reason, &refusal.message),
            None => self.condition(old, (name, true), name, ""),
        }
    }
}

pub(super) fn of_class(class: &GatewayClass, stamp: Stamp) -> Value {
    let features = FEATURES
        .split_whitespace()
        .map(|name| json!({"name": name}));
    let accepted = stamp.unless(
        &class.status,
        "Accepted",
        api::address_pool(class).err().as_ref(),
    );
    json!({"conditions": [accepted], "supportedFeatures": Value::from_iter(features)})
}

/// A ready node with a gateway.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Serving {
    pub(super) name: String,
    pub(super) addresses: Vec<String>,
    /// Those that it has open.
    pub(super) sockets: BTreeSet<Socket>,
    /// The numbers of its standard ports for HTTP and HTTPS.
    pub(super) ports: [Option<u16>; 2],
}

/// What a listener's status depends on beside its Gateway.
pub(super) struct ListenerFacts {
    pub(super) routes: usize,
    /// Why each of its Secrets that cannot be used is so.
    pub(super) faults: Vec<String>,
}

pub(super) struct GatewayFacts<'a> {
    pub(super) resolved: &'a Resolved,
    /// Its own addresses; empty if it has the nodes'.
    pub(super) addresses: Result<Vec<IpAddr>, Refusal>,
    /// In name order.
    pub(super) nodes: &'a [Serving],
    pub(super) listeners: Vec<ListenerFacts>,
    pub(super) reservations: &'a Reservations,
}

impl GatewayFacts<'_> {
    /// Why no client reaches a listener.
    fn unprogrammed(&self, listener: &Listener, facts: &ListenerFacts) -> Option<Refusal> {
        let invalid = self.resolved.refusal.as_ref().or(listener.refusal.as_ref());
        let has_no_certificate =
            !listener.certificates.is_empty() && facts.faults.len() == listener.certificates.len();
        let is_open = |socket: &Socket| self.nodes.iter().any(|node| node.sockets.contains(socket));
        let (reason, why) = match (invalid, &self.addresses) {
            (Some(refusal), _) => ("Invalid", refusal.message.clone()),
            (_, Err(refusal)) => ("Pending", refusal.message.clone()),
            _ if has_no_certificate => ("Invalid", facts.faults.join(". ")),
            _ if listener.sockets.is_empty() => match &listener.unresolved {
                Some(refusal) => ("Invalid", refusal.message.clone()),
                None => ("Pending", "The address is being assigned".to_owned()),
            },
            _ => (
                "Pending",
                format!(
                    "No ready node listens on {}. Another program or an older Service may have the port, it may need privileges, no node may have the address, or the namespace has used its share of ports",
                    listener.sockets.iter().find(|socket| !is_open(socket))?
                ),
            ),
        };
        Some(Refusal::new(reason, why))
    }

    /// What a user needs to know about a listener that works.
    fn remark(&self, listener: &Listener) -> String {
        let standard = listener.sockets.iter().find(|socket| socket.is_standard());
        let moved = standard.and_then(|socket| {
            let other = |node: &Serving| {
                node.ports[usize::from(socket.tls)].filter(|port| *port != socket.port)
            };
            self.nodes.iter().find_map(|node| {
                Some(format!(
                    "The node {} serves it on port {}",
                    node.name,
                    other(node)?
                ))
            })
        });
        let is_reserved = !self
            .reservations
            .allows(&listener.hostname, &self.resolved.precedence.namespace);
        let reserved = is_reserved.then(|| {
            "Its host is reserved, so only routes of that namespace are served".to_owned()
        });
        Vec::from_iter(moved.into_iter().chain(reserved)).join(". ")
    }

    fn listener(
        &self,
        (listener, facts): (&Listener, &ListenerFacts),
        old: &Value,
        stamp: Stamp,
    ) -> Value {
        let old = items(&old["listeners"])
            .find(|one| one["name"] == *listener.name)
            .unwrap_or(&Value::Null);
        let fault = facts
            .faults
            .first()
            .map(|why| Refusal::new("InvalidCertificateRef", why));
        let conflicted = match listener.refusal.as_ref().filter(|_| listener.is_conflicted) {
            Some(conflict) => stamp.condition(
                old,
                ("Conflicted", true),
                conflict.reason,
                &conflict.message,
            ),
            None => stamp.condition(old, ("Conflicted", false), "NoConflicts", ""),
        };
        let programmed = match self.unprogrammed(listener, facts) {
            None => stamp.condition(
                old,
                ("Programmed", true),
                "Programmed",
                &self.remark(listener),
            ),
            refusal => stamp.unless(old, "Programmed", refusal.as_ref()),
        };
        let kinds = listener
            .kinds
            .iter()
            .map(|kind| json!({"group": GROUP, "kind": kind.name()}));
        json!({
            "name": listener.name, "attachedRoutes": facts.routes, "supportedKinds": Value::from_iter(kinds),
            "conditions": [
                stamp.unless(old, "Accepted", listener.refusal.as_ref()),
                stamp.unless(old, "ResolvedRefs", listener.unresolved.as_ref().or(fault.as_ref())),
                conflicted,
                programmed,
            ],
        })
    }

    fn addresses(&self) -> Vec<String> {
        let sockets = || self.resolved.listeners.iter().flat_map(|one| &one.sockets);
        let serving = self
            .nodes
            .iter()
            .filter(|node| sockets().any(|socket| node.sockets.contains(socket)));
        match &self.addresses {
            Ok(own) if own.is_empty() => serving
                .flat_map(|node| node.addresses.clone())
                .take(ADDRESSES_MAX)
                .collect(),
            own => own.iter().flatten().map(IpAddr::to_string).collect(),
        }
    }
}

pub(super) fn of_gateway(gateway: &Gateway, facts: &GatewayFacts<'_>, stamp: Stamp) -> Value {
    let (old, listeners) = (&gateway.status, || {
        facts.resolved.listeners.iter().zip(&facts.listeners)
    });
    let refused = Vec::from_iter(
        listeners()
            .filter(|(one, _)| one.refusal.is_some())
            .map(|(one, _)| &*one.name),
    );
    let accepted = match &facts.resolved.refusal {
        None if !refused.is_empty() => {
            let why = format!("These listeners are not accepted: {}", refused.join(", "));
            stamp.condition(
                old,
                ("Accepted", refused.len() < facts.listeners.len()),
                "ListenersNotValid",
                &why,
            )
        }
        refusal => stamp.unless(old, "Accepted", refusal.as_ref()),
    };
    let unprogrammed: Option<Vec<_>> = listeners()
        .map(|(one, own)| facts.unprogrammed(one, own))
        .collect();
    let unprogrammed = facts
        .addresses
        .clone()
        .err()
        .or_else(|| unprogrammed?.into_iter().next());
    let addresses = facts
        .addresses()
        .into_iter()
        .map(|ip| json!({"type": "IPAddress", "value": ip}));
    json!({
        "addresses": Value::from_iter(addresses),
        "conditions": [accepted, stamp.unless(old, "Programmed", unprogrammed.as_ref())],
        "listeners": Value::from_iter(listeners().map(|one| facts.listener(one, old, stamp))),
    })
}

pub(super) struct RouteFacts<'a> {
    pub(super) translation: &'a Translation<'a>,
    /// A Service or a Secret that does not exist, or cannot be used.
    pub(super) missing: Option<Refusal>,
    pub(super) reservations: &'a Reservations,
}

impl RouteFacts<'_> {
    /// Why a parent serves nothing of the route, or else what it leaves out.
    fn acceptance(&self, parent: &Parent<'_>) -> Result<Vec<String>, Refusal> {
        let (route, origin) = (self.translation, &self.translation.rules.set.origin);
        let attachments = parent.attachments.as_ref().map_err(Refusal::clone)?;
        let refusals: Option<Vec<_>> = attachments
            .iter()
            .map(|one| parent.gateway.listeners[one.listener].refusal.as_ref())
            .collect();
        if let Some(refusal) = parent.gateway.refusal.as_ref().or_else(|| refusals?.pop()) {
            return Err(Refusal::new(
                "NotAllowedByListeners",
                format!("The listener is not accepted. {}", refusal.message),
            ));
        }
        if let Some(key) = &origin.policy.unenforced {
            let why = format!(
                "The gateway cannot enforce the annotation {key}, so every request gets 403"
            );
            return Err(Refusal::new("UnsupportedValue", why));
        }
        if !route.has_valid_rule {
            return Err(Refusal::new("UnsupportedValue", route.invalid.join("; ")));
        }
        let hosts = BTreeSet::from_iter(attachments.iter().flat_map(|one| &one.hosts));
        let reserved = hosts
            .iter()
            .filter(|host| !self.reservations.allows(host, &origin.precedence.namespace));
        let reserved = Vec::from_iter(
            reserved.map(|host| format!("the host {host} is reserved for another namespace")),
        );
        match reserved.len() == hosts.len() {
            true => Err(Refusal::new(
                "HostReserved",
                format!("The route is not served: {}", reserved.join("; ")),
            )),
            false => Ok([route.invalid.clone(), reserved].concat()),
        }
    }

    fn parent(&self, parent: &Parent<'_>, old: &Value, stamp: Stamp) -> Value {
        let mut reference = json!(parent.reference);
        reference
            .as_object_mut()
            .into_iter()
            .for_each(|fields| fields.retain(|_, value| !value.is_null()));
        let is_same =
            |one: &&Value| one["controllerName"] == CONTROLLER && one["parentRef"] == reference;
        let old = items(&old["parents"]).find(is_same).unwrap_or(&Value::Null);
        let acceptance = self.acceptance(parent);
        let unresolved = self
            .translation
            .unresolved
            .as_ref()
            .or(self.missing.as_ref());
        let mut conditions = vec![
            stamp.unless(old, "Accepted", acceptance.as_ref().err()),
            stamp.unless(old, "ResolvedRefs", unresolved),
        ];
        if let Some(dropped) = acceptance.ok().filter(|all| !all.is_empty()) {
            let why = format!("Dropped Rule: {}", dropped.join("; "));
            conditions.push(stamp.condition(
                old,
                ("PartiallyInvalid", true),
                "UnsupportedValue",
                &why,
            ));
        }
        json!({"parentRef": reference, "controllerName": CONTROLLER, "conditions": conditions})
    }
}

/// Other controllers' entries keep their places, so that two controllers do not reorder the list for ever.
pub(super) fn of_route(old: &Value, facts: &RouteFacts<'_>, stamp: Stamp) -> Value {
    let mut own = facts
        .translation
        .parents
        .iter()
        .map(|parent| facts.parent(parent, old, stamp));
    let kept = items(&old["parents"]).filter_map(|one| match one["controllerName"] == CONTROLLER {
        true => own.next(),
        false => Some(one.clone()),
    });
    let kept = Vec::from_iter(kept);
    json!({"parents": Value::from_iter(kept.into_iter().chain(own).take(PARENTS_MAX))})
}

/// Whether writing `new` would change nothing. An empty list equals a missing one.
pub(super) fn is_current(old: &Value, new: &Value) -> bool {
    new.as_object()
        .into_iter()
        .flatten()
        .all(|(key, list)| items(&old[key]).eq(items(list)))
}
