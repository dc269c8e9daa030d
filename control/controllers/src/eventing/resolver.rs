//! Resolves a Destination to a URL.
//!
//! Services and Brokers are always cached. Another kind, such as a Knative Service, gets an informer with its first reference.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use euston_client::{Api, Informer, ObjectKey};
use euston_events::BROKER_HOST;
use euston_knative::eventing::{Destination, Kind, Reference};
use k8s_openapi::api::core::v1::Service;
use kube::core::{ApiResource, GroupVersionKind};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::caches::Caches;
use super::object::{Object, SERVICE_TYPE, broker_type, index_value, type_of};
use crate::Shared;
use crate::knative::conditions::Verdict;

const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before a kind that is not served is looked up again.
const RETRY: Duration = Duration::from_secs(30);

/// The URL, or the condition that tells why there is none.
pub(super) type Resolved = Result<String, Verdict>;

#[derive(Clone)]
enum Watch {
    Starting,
    Synced(Informer<Object>),
    NotServed,
}

#[derive(Clone)]
pub(super) struct Resolver {
    shared: Arc<Shared>,
    caches: Caches,
    /// By [`type_of`].
    watches: Arc<Mutex<HashMap<String, Watch>>>,
}

pub(super) fn broker_url(key: &ObjectKey) -> String {
    format!("http://{BROKER_HOST}/{}/{}", key.namespace, key.name)
}

/// Knative always uses port 80. A Service without it is reached on its first port instead.
fn service_url(key: &ObjectKey, service: &Service) -> String {
    let ports = service
        .spec
        .iter()
        .flat_map(|spec| spec.ports.iter().flatten());
    let url = format!("http://{}.{}.svc.cluster.local", key.name, key.namespace);
    match ports.map(|port| port.port).min_by_key(|port| *port != 80) {
        None | Some(80) => url,
        Some(port) => format!("{url}:{port}"),
    }
}

impl Resolver {
    pub(super) fn new(shared: Arc<Shared>, caches: Caches) -> Self {
        Self {
            shared,
            caches,
            watches: Arc::default(),
        }
    }

    /// Resolves a destination of `object`, which is enqueued when the result may have changed.
    pub(super) fn resolve(&self, object: &Object, destination: &Destination) -> Resolved {
        let address = match &destination.reference {
            Some(reference) => Some(self.address(reference, &object.target(reference))?),
            None => None,
        };
        let url = destination.url(address.as_deref());
        url.ok_or_else(|| Verdict::no("InvalidAddress", "the address is not an http or https URL"))
    }

    fn address(&self, reference: &Reference, key: &ObjectKey) -> Resolved {
        let type_ = type_of(reference);
        let address = if type_ == SERVICE_TYPE {
            let service = self.shared.informers.services.get_key(key);
            service.map(|service| service_url(key, &service))
        } else if type_ == broker_type() {
            let broker = self.caches.objects(Kind::Broker).get_key(key);
            broker.map(|_| broker_url(key))
        } else {
            match self.watch(reference) {
                Watch::Starting => return Err(Verdict::not_yet("Resolving", "")),
                Watch::NotServed => None,
                Watch::Synced(objects) => {
                    let address = objects
                        .get_key(key)
                        .and_then(|one| one.status.address.clone());
                    address.map(|one| one.url).filter(|url| !url.is_empty())
                }
            }
        };
        // One message for all causes, so that it does not reveal the objects of another namespace.
        address.ok_or_else(|| {
            let Reference {
                api_version, kind, ..
            } = reference;
            let message = format!("{kind} {key} of {api_version} does not exist or has no address");
            Verdict::no("AddressNotFound", message)
        })
    }

    fn watch(&self, reference: &Reference) -> Watch {
        // No kind of Kubernetes itself is addressable, and caching one such as Pod would be expensive.
        let is_custom = |group: &str| group.contains('.') && !group.ends_with(".k8s.io");
        let parts = reference.api_version.split_once('/');
        let Some((group, version)) = parts.filter(|(group, _)| is_custom(group)) else {
            return Watch::NotServed;
        };
        let mut watches = self.watches.lock();
        let watch = watches
            .entry(type_of(reference))
            .or_insert_with_key(|type_| {
                let kind = GroupVersionKind::gvk(group, version, &reference.kind);
                let start = (self.clone()).start(type_.clone(), kind);
                tokio::spawn(
                    self.shared
                        .shutdown
                        .clone()
                        .run_until_cancelled_owned(start),
                );
                Watch::Starting
            });
        watch.clone()
    }

    async fn start(self, type_: String, kind: GroupVersionKind) {
        let client = &self.shared.client;
        let version = format!("{}/{}", kind.group, kind.version);
        let listed = timeout(DISCOVERY_TIMEOUT, client.list_api_group_resources(&version)).await;
        let mut served = listed.into_iter().flatten().flat_map(|list| list.resources);
        let found = served
            .find(|one| one.kind == kind.kind && one.verbs.iter().any(|verb| verb == "watch"));
        if let Some(found) = found {
            let resource = ApiResource::from_gvk_with_plural(&kind, &found.name);
            let api: Api<Object> = Api::all_with(client.clone(), &resource);
            let objects = Informer::builder_dynamic(api, resource.kind)
                .decode_with(Object::decode_addressable)
                .start(self.shared.shutdown.clone());
            let (caches, of) = (self.caches.clone(), type_.clone());
            objects.on_change(move |delta| {
                let [old, new] = [delta.old, delta.new].map(|one| one?.status.address.as_ref());
                if let Some(object) = delta.latest().filter(|_| old != new) {
                    caches.enqueue_referring(&index_value(&of, &ObjectKey::of(&object.metadata)));
                }
            });
            objects.synced().await;
            self.set(&type_, Some(Watch::Synced(objects)));
        } else {
            self.set(&type_, Some(Watch::NotServed));
            sleep(RETRY).await;
            self.set(&type_, None);
        }
    }

    fn set(&self, type_: &str, watch: Option<Watch>) {
        match watch {
            Some(watch) => self.watches.lock().insert(type_.to_owned(), watch),
            None => self.watches.lock().remove(type_),
        };
        self.caches.enqueue_referring(type_);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_service_is_reached_on_port_80_or_else_on_its_first_port() {
        for (ports, suffix) in [(&[][..], ""), (&[9090, 80], ""), (&[9090, 3000], ":9090")] {
            let ports = Vec::from_iter(ports.iter().map(|port| json!({"port": port})));
            let service = serde_json::from_value(json!({"spec": {"ports": ports}})).unwrap();
            let url = service_url(&ObjectKey::new("team", "shop"), &service);
            assert_eq!(url, format!("http://shop.team.svc.cluster.local{suffix}"));
        }
    }
}
