//! Decides to which listeners a route attaches, and for which hosts.

use std::sync::Arc;

use super::listeners::{Listener, Resolved};
use super::types::{ParentRef, RouteSpec};
use super::{Objects, Refusal};
use crate::model::Kind;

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
}

/// Whether every name that `host` matches also matches `wider`.
fn covers(wider: &str, host: &str) -> bool {
    let suffix = wider.strip_prefix('*');
    wider.is_empty() || wider == host || suffix.is_some_and(|suffix| host.ends_with(suffix))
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
        let attached = allowing.iter().map(|(index, listener)| Attachment {
            listener: *index,
            hosts: common_hosts(&listener.hostname, &spec.hostnames),
        });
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
                "No listener has one of the route's host names",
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
