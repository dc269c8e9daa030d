//! Decides to which listeners a route attaches, and for which hosts.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::listeners::{Listener, Resolved};
use super::types::{ParentRef, RouteSpec};
use super::{Objects, Refusal};
use crate::model::{Kind, ListenerScope, Socket, covers};

/// A route's reference to one of this gateway's Gateways.
#[derive(Debug)]
pub struct Parent<'a> {
    /// As the route has it.
    pub reference: &'a ParentRef,
    /// The Gateway.
    pub gateway: Arc<Resolved>,
    /// At least one, or why there is none.
    pub attachments: Result<Vec<Attachment>, Refusal>,
}

/// A listener that takes a route.
#[derive(Debug, PartialEq, Eq)]
pub struct Attachment {
    /// Its position in the Gateway.
    pub listener: usize,
    /// The hosts that both match. An empty one is any.
    pub hosts: Vec<String>,
    /// The route's hosts that a more specific listener has on the same port.
    shadowed: Vec<String>,
}

impl Attachment {
    fn new(gateway: &Resolved, index: usize, route: &[String], is_isolated: bool) -> Self {
        let own = &gateway.listeners[index];
        let narrower = gateway.listeners.iter().filter(|other| {
            other.port == own.port
                && other.hostname != own.hostname
                && covers(&own.hostname, &other.hostname)
        });
        let shadowed =
            Vec::from_iter(narrower.flat_map(|other| common_hosts(&other.hostname, route)));
        let mut hosts = common_hosts(&own.hostname, route);
        hosts.retain(|host| !(is_isolated && shadowed.contains(host)));
        Self {
            listener: index,
            hosts,
            shadowed,
        }
    }
}

impl Parent<'_> {
    /// Its attachments, once for each socket of their listeners.
    pub(super) fn served(&self) -> impl Iterator<Item = (Socket, &Attachment)> {
        self.attachments.iter().flatten().flat_map(|one| {
            let sockets = self.gateway.listeners[one.listener].sockets.iter();
            sockets.map(move |socket| (*socket, one))
        })
    }
}

/// What isolation leaves a route on each of its listeners.
pub(super) fn scopes(parents: &[Parent<'_>]) -> Vec<ListenerScope> {
    let all = parents.iter().flat_map(|parent| {
        parent.served().map(|(socket, one)| ListenerScope {
            socket,
            hostname: parent.gateway.listeners[one.listener].hostname.clone(),
            shadowed: one.shadowed.clone(),
        })
    });
    all.collect()
}

/// The hosts that isolation takes from a route, because it is not attached to their listeners.
pub(crate) fn shadowed_hosts<'a>(parents: &'a [Parent<'_>]) -> BTreeSet<&'a str> {
    let scopes = scopes(parents);
    let all = parents.iter().flat_map(Parent::served);
    let all =
        BTreeSet::from_iter(all.flat_map(|(socket, one)| {
            one.shadowed.iter().map(move |host| (socket, host.as_str()))
        }));
    let lost = all.into_iter().filter(|(socket, host)| {
        !scopes
            .iter()
            .any(|one| one.socket == *socket && one.has(host))
    });
    lost.map(|(_, host)| host).collect()
}

/// Whether a route has no parent, or one that does not serve it.
pub(crate) fn is_detached(spec: &RouteSpec, parents: &[Parent<'_>]) -> bool {
    let serving = parents
        .iter()
        .filter(|parent| parent.served().next().is_some());
    serving.count() < spec.parent_refs.len().max(1)
}

fn common_hosts(listener: &str, route: &[String]) -> Vec<String> {
    if route.is_empty() {
        return vec![listener.to_owned()];
    }
    let all = route.iter().map(|host| host.to_ascii_lowercase());
    let mut hosts = Vec::from_iter(all.filter_map(|host| match covers(listener, &host) {
        true => Some(host),
        false => covers(&host, listener).then(|| listener.to_owned()),
    }));
    hosts.sort();
    hosts.dedup();
    hosts
}

/// The parents of a route of this kind and namespace. Those of other controllers are left out.
pub fn attach<'a>(
    (kind, namespace): (Kind, &str),
    spec: &'a RouteSpec,
    objects: &dyn Objects,
) -> Vec<Parent<'a>> {
    let is_isolated = objects.is_isolated();
    let parents = spec.parent_refs.iter().filter_map(|reference| {
        let (there, name) = reference.gateway(namespace)?;
        let gateway = objects.gateway(there, name)?;
        let is_named = |listener: &Listener| {
            reference
                .section_name
                .as_ref()
                .is_none_or(|name| *name == listener.name)
                && reference.port.is_none_or(|port| port == listener.port)
        };
        let allows = |listener: &Listener| {
            listener.kinds.contains(&kind)
                && match listener.namespaces.from.as_deref() {
                    Some("All") => true,
                    Some("Selector") => listener.selector().matches(&objects.labels(namespace)),
                    None | Some("Same") => there == namespace,
                    Some(_) => false,
                }
        };
        let named = Vec::from_iter(
            gateway
                .listeners
                .iter()
                .enumerate()
                .filter(|(_, one)| is_named(one)),
        );
        let allowing = Vec::from_iter(named.iter().filter(|(_, one)| allows(one)));
        let attached = allowing.iter().map(|(index, _)| Attachment::new(&gateway, *index, &spec.hostnames, is_isolated));
let attached = Vec::from_iter(attached.filter(|one| !one.hosts.is_empty()));
        let attachments = if named.is_empty() {
            Err(Refusal::new(
                "NoMatchingParent",
                "The Gateway has no listener with this name and port",
            ))
        } else if allowing.is_empty() {
            let why = format!(
                "No listener's allowedRoutes include a {} from the namespace {namespace}",
                kind.name()
            );
            Err(Refusal::new("NotAllowedByListeners", why))
        } else if attached.is_empty() {
            Err(Refusal::new(
                "NoMatchingListenerHostname",
                "No listener has one of the route's host names, or a more specific listener has them",
            ))
        } else {
            Ok(attached)
        };
        Some(Parent {
            reference,
            attachments,
            gateway: gateway.clone(),
        })
    });
    parents.collect()
}
