//! The Gateways that this node serves, and the certificates that they and their routes ask for. No I/O.

use super::isolation::Isolation;
use super::secrets::Claim;
use crate::informers::Informers;
use euston_api::gateway::Precedence;
use euston_client::ObjectKey;
use euston_gateway::api::{self, Listener, Objects, Parent, ReferenceGrant, Resolved};
use euston_gateway::model::{Kind, Socket};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

pub(super) type Gateways = HashMap<ObjectKey, Arc<Resolved>>;

/// `ports` are the node's standard ones for HTTP and HTTPS. A listener with such a number shares that socket.
pub(super) fn resolve(informers: &Informers, ports: [Option<u16>; 2]) -> Gateways {
    let all = informers.gateways.list().into_iter().filter_map(|gateway| {
        let class = informers
            .gateway_classes
            .get("", &gateway.spec.gateway_class_name)?;
        let mut resolved = api::resolve(&gateway, &class, |there| {
            informers.grants.list_namespace(there)
        })?;
        for socket in resolved
            .listeners
            .iter_mut()
            .flat_map(|one| &mut one.sockets)
        {
            if socket.address.is_none() && Some(socket.port) == ports[usize::from(socket.tls)] {
                *socket = if socket.tls {
                    Socket::HTTPS
                } else {
                    Socket::HTTP
                };
            }
        }
        Some((ObjectKey::of(&gateway.metadata), Arc::new(resolved)))
    });
    all.collect()
}

/// What routes are translated with.
pub(super) struct View<'a>(
    pub(super) &'a Gateways,
    pub(super) &'a Informers,
    pub(super) &'a Isolation,
);

impl Objects for View<'_> {
    fn gateway(&self, namespace: &str, name: &str) -> Option<Arc<Resolved>> {
        self.0.get(&ObjectKey::new(namespace, name)).cloned()
    }

    fn grants(&self, namespace: &str) -> Vec<Arc<ReferenceGrant>> {
        self.1.grants.list_namespace(namespace)
    }

    fn is_isolated(&self) -> bool {
        self.2.is_on
    }

    fn is_over_budget(&self, kind: Kind, object: &Precedence) -> bool {
        self.2.is_over_budget(kind, object)
    }

    fn labels(&self, namespace: &str) -> BTreeMap<String, String> {
        let found = self.1.namespaces.get("", namespace);
        found
            .and_then(|one| one.metadata.labels.clone())
            .unwrap_or_default()
    }
}

/// The listener with the most specific host name provides a host's certificate.
fn claims(mut all: Vec<(&Listener, Vec<String>)>) -> BTreeMap<Socket, Claim> {
    all.sort_by_key(|(one, _)| (one.hostname.starts_with('*'), Reverse(one.hostname.len())));
    all.sort_by_key(|(one, _)| one.hostname.is_empty());
    let mut claims = BTreeMap::<_, Claim>::new();
    for (listener, hosts) in all {
        for socket in listener.sockets.iter().filter(|socket| socket.tls) {
            let claim = claims.entry(*socket).or_default();
            let names = hosts
                .iter()
                .filter(|host| !host.is_empty() && !host.starts_with('*'));
            claim.hosts.extend(names.cloned());
            let certificates = listener.certificates.iter();
            claim
                .certificates
                .extend(certificates.map(|name| (name.clone(), hosts.clone())));
        }
    }
    claims
}

pub(super) fn gateway_claims(gateway: &Resolved) -> BTreeMap<Socket, Claim> {
    let listeners = gateway.listeners.iter();
    claims(
        listeners
            .map(|one| (one, vec![one.hostname.clone()]))
            .collect(),
    )
}

/// A route claims its hosts like an Ingress, with its listeners' certificates. A host that is reserved for the route's
/// namespace thus gets the certificate of a shared Gateway.
pub(super) fn route_claims(parents: &[Parent<'_>]) -> BTreeMap<Socket, Claim> {
    let all = parents.iter().flat_map(|parent| {
        let attachments = parent.attachments.iter().flatten();
        attachments.map(|one| (&parent.gateway.listeners[one.listener], one.hosts.clone()))
    });
    claims(all.collect())
}
