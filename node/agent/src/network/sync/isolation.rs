//! Whether teams are isolated, and the objects that then exceed their namespace's budget of patterns. No I/O.

use crate::informers::Informers;
use ahash::AHashMap;
use euston_api::gateway::Precedence;
use euston_gateway::budget::{self, Names};
use euston_gateway::model::Kind;
use euston_gateway::review::Source;
use euston_network::internal::RouteKey;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Isolation {
    pub(super) is_on: bool,
    /// By namespace.
    exceeding: AHashMap<Arc<str>, Names>,
}

fn exceeding(namespace: &str, informers: &Informers) -> Names {
    let ingresses = informers.ingresses.list_namespace(namespace);
    let http = informers.http_routes.list_namespace(namespace);
    let grpc = informers.grpc_routes.list_namespace(namespace);
    let all = ingresses.iter().map(|one| Source::Ingress(one));
    let all = all.chain(http.iter().map(|one| Source::route(&**one)));
    budget::exceeding(all.chain(grpc.iter().map(|one| Source::route(&**one))))
}

impl Isolation {
    pub(super) fn is_over_budget(&self, kind: Kind, object: &Precedence) -> bool {
        let names = self.exceeding.get(&object.namespace);
        names.is_some_and(|names| names.contains(&(kind, object.name.clone())))
    }

    /// Counts a namespace's patterns again, and returns the objects that have gained or lost theirs.
    pub(super) fn recount(&mut self, namespace: &Arc<str>, informers: &Informers) -> Vec<RouteKey> {
        let old = self.exceeding.remove(namespace).unwrap_or_default();
        let new = if self.is_on {
            exceeding(namespace, informers)
        } else {
            Names::new()
        };
        let changed = old
            .symmetric_difference(&new)
            .map(|(kind, name)| (*kind, namespace.clone(), name.clone()))
            .collect();
        if !new.is_empty() {
            self.exceeding.insert(namespace.clone(), new);
        }
        changed
    }
}
