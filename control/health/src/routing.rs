//! The objects that the route model reads, in full.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use euston_gateway::api::{GrpcRoute, HttpRoute, Objects, ReferenceGrant, Resolved};
use euston_gateway::class;
use euston_gateway::review::Source;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};

use crate::report::Subject;

#[derive(Default)]
pub(crate) struct Routing {
    /// Of all controllers.
    pub(crate) classes: Vec<IngressClass>,
    /// Those that the built-in gateway does not serve.
    pub(crate) other_ingresses: Vec<Ingress>,
    pub(crate) http: Vec<HttpRoute>,
    pub(crate) grpc: Vec<GrpcRoute>,
    pub(crate) gateways: HashMap<Subject, Arc<Resolved>>,
    /// By namespace.
    pub(crate) grants: HashMap<String, Vec<Arc<ReferenceGrant>>>,
    /// By namespace.
    pub(crate) labels: HashMap<String, BTreeMap<String, String>>,
    /// For each Ingress whose password Secret exists, why some users cannot sign in.
    pub(crate) passwords: HashMap<Subject, Option<String>>,
}

impl Routing {
    /// All objects with rules, given the Ingresses that are `served`.
    pub(crate) fn sources<'a>(&'a self, served: &'a [Ingress]) -> impl Iterator<Item = Source<'a>> {
        let ingresses = served
            .iter()
            .chain(&self.other_ingresses)
            .map(Source::Ingress);
        ingresses
            .chain(self.http.iter().map(Source::route))
            .chain(self.grpc.iter().map(Source::route))
    }
}

impl Objects for Routing {
    fn gateway(&self, namespace: &str, name: &str) -> Option<Arc<Resolved>> {
        self.gateways
            .get(&Subject::new(namespace, "Gateway", name))
            .cloned()
    }

    fn grants(&self, namespace: &str) -> Vec<Arc<ReferenceGrant>> {
        self.grants.get(namespace).cloned().unwrap_or_default()
    }

    fn labels(&self, namespace: &str) -> BTreeMap<String, String> {
        self.labels.get(namespace).cloned().unwrap_or_default()
    }

    fn is_isolated(&self) -> bool {
        class::isolates_teams(&self.classes)
    }
}
