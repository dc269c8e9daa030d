//! The Secrets of Gateways and of routes' passwords that nodes may read, derived from the caches of the Gateway API.

use std::sync::Arc;

use euston_gateway::api::GROUP;
use euston_gateway::model::Kind;
use euston_gateway::secrets::NeededSecrets;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::resources::table::Table;
use crate::storage::{Derive, Derived, Entry, ObjectKey, ResourceCache};

/// By version and plural. The last may be missing: early definitions have no v1 of it.
const SOURCES: [(&str, &str); 5] = [
    ("v1", "gatewayclasses"),
    ("v1", "gateways"),
    ("v1beta1", "referencegrants"),
    ("v1", "httproutes"),
    ("v1", "grpcroutes"),
];

#[derive(Default)]
struct Index(NeededSecrets);

#[derive(Deserialize)]
struct Annotated {
    metadata: ObjectMeta,
}

fn read<T: DeserializeOwned>(entry: Option<&Entry>) -> Option<T> {
    serde_json::from_slice(&entry?.value).ok()
}

impl Derive for Index {
    fn take(&mut self, source: usize, key: &ObjectKey, object: Option<&Entry>) {
        let (namespace, name) = key.as_str().split_once('/').unwrap_or(("", key.as_str()));
        let kind = match source {
            0 => return self.0.set_class(name, read(object).as_ref()),
            1 => return self.0.set_gateway(namespace, name, read(object).as_ref()),
            2 => return self.0.set_grant(namespace, name, read(object)),
            3 => Kind::HttpRoute,
            _ => Kind::GrpcRoute,
        };
        let meta = read(object).map(|one: Annotated| one.metadata);
        self.0.set_route(kind, (namespace, name), meta.as_ref());
    }
}

/// An index, and the caches that it follows.
type Following = (Vec<Arc<ResourceCache>>, Arc<Derived<Index>>);

/// These kinds are custom ones, whose caches come and go with their definitions.
pub(super) struct GatewaySecrets {
    table: Arc<Table>,
    current: Mutex<Option<Following>>,
}

impl GatewaySecrets {
    pub(super) fn new(table: Arc<Table>) -> Self {
        let current = Mutex::default();
        Self { table, current }
    }

    pub(super) fn need(&self, namespace: &str, secret: &str) -> bool {
        let cache =
            |(version, plural): &(&str, &str)| Some(self.table.find(GROUP, version, plural)?.cache);
        let caches = Vec::from_iter(SOURCES.iter().map_while(cache));
        let index = {
            let mut current = self.current.lock();
            current.take_if(|(known, _)| {
                !known
                    .iter()
                    .map(Arc::as_ptr)
                    .eq(caches.iter().map(Arc::as_ptr))
            });
            let (_, index) =
                current.get_or_insert_with(|| (caches.clone(), Arc::new(Derived::new(caches))));
            index.clone()
        };
        index.now().0.need(namespace, secret)
    }
}
