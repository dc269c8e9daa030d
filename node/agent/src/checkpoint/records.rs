//! What the checkpoint holds, and where each record comes from.

use super::Checkpointer;
use super::file::Record;
use crate::checkpoint_queue::{CheckpointQueue, Kind};
use crate::configs::{ConfigKey, ConfigKind, Configs, ROOT_CA};
use crate::informers::Informers;
use crate::manager::Manager;
use crate::pod::bound::BoundPod;
use crate::pod::recover::essentials;
use crate::{env, volumes};
use ahash::AHashSet;
use euston_api::labels::SERVICE_NAME;
use euston_client::{Informer, ObjectKey};
use euston_network::ServiceTable;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Node as ApiNode, NodeCondition, NodeStatus, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

/// The entries of a ConfigMap or Secret; `None` for one that is known not to exist.
pub(super) type Entries = Option<BTreeMap<String, ByteString>>;

/// The agent's state, as records.
pub(super) struct Sources {
    queue: Arc<CheckpointQueue>,
    configs: Arc<Configs>,
    table: Arc<ServiceTable>,
    informers: Informers,
    manager: Manager,
}

trait Object: Resource + Clone + Debug + DeserializeOwned + Send + Sync + 'static {}
impl<K: Resource + Clone + Debug + DeserializeOwned + Send + Sync + 'static> Object for K {}

fn json(value: &impl Serialize) -> Option<Vec<u8>> {
    euston_json::to_vec(value).ok()
}

fn keys<K: Object>(kind: Kind, informer: &Informer<K>) -> Vec<(Kind, ObjectKey)> {
    let all = informer.list().into_iter();
    all.map(|object| (kind, ObjectKey::of(object.meta())))
        .collect()
}

impl Sources {
    /// Reports the informers' changes to the checkpoint from now on.
    pub(super) fn follow(task: &Checkpointer) -> Self {
        let sources = Self {
            queue: task.queue.clone(),
            configs: task.configs.clone(),
            table: task.table.clone(),
            informers: task.informers.clone(),
            manager: task.manager.clone(),
        };
        let all = &sources.informers;
        // A pod's worker reports the changes of its status.
        sources.track(Kind::Pod, &all.pods, |old, new| {
            let state = |pod: &BoundPod| {
                let meta = &pod.metadata;
                (
                    meta.uid.clone(),
                    meta.deletion_timestamp.is_some(),
                    pod.has_ended(),
                    pod.is_ready(),
                )
            };
            old.is_alike(new)
                && state(old) == state(new)
                && old.others_conditions() == new.others_conditions()
        });
        sources.track(Kind::Node, &all.nodes, |old, new| peer(old) == peer(new));
        sources.track(Kind::Service, &all.services, |_, _| false);
        sources.track(Kind::EndpointSlice, &all.slices, |_, _| false);
        sources.track(Kind::Namespace, &all.namespaces, |_, _| false);
        sources.track(Kind::NetworkPolicy, &all.policies, |_, _| false);
        sources.track(Kind::IngressClass, &all.classes, |_, _| false);
        sources.track(Kind::Ingress, &all.ingresses, |_, _| false);
        sources.track(Kind::GatewayClass, &all.gateway_classes, |_, _| false);
        sources.track(Kind::Gateway, &all.gateways, |_, _| false);
        sources.track(Kind::ReferenceGrant, &all.grants, |_, _| false);
        sources.track(Kind::HttpRoute, &all.http_routes, |_, _| false);
        sources.track(Kind::GrpcRoute, &all.grpc_routes, |_, _| false);
        let (checkpoint, table) = (sources.queue.clone(), sources.table.clone());
        all.slices.on_change(move |delta| {
            let service = delta.latest().and_then(|slice| {
                let meta = &slice.metadata;
                let name = meta.labels.as_ref()?.get(SERVICE_NAME)?;
                table.by_name(meta.namespace.as_deref()?, name)
            });
            if let Some(service) = service.filter(|service| service.def.scales) {
                let key = ObjectKey::new(&service.def.namespace, &service.def.name);
                checkpoint.changed(Kind::LastEndpoint, key);
            }
        });
        sources
    }

    fn track<K: Object>(&self, kind: Kind, informer: &Informer<K>, same: fn(&K, &K) -> bool) {
        let checkpoint = self.queue.clone();
        informer.on_change(move |delta| {
            let unchanged = delta
                .old
                .zip(delta.new)
                .is_some_and(|(old, new)| same(old, new));
            if let Some(object) = delta.latest().filter(|_| !unchanged) {
                checkpoint.changed(kind, ObjectKey::of(object.meta()));
            }
        });
    }

    /// Every key that may have a record.
    pub(super) fn keys(&self) -> Vec<(Kind, ObjectKey)> {
        let all = &self.informers;
        let configs = self.configs.known.keys().into_iter();
        let configs =
            configs.map(|key| (key.kind.into(), ObjectKey::new(&key.namespace, &key.name)));
        let standbys = self.queue.standbys.lock();
        let standbys = standbys.keys().map(|key| (Kind::Standby, key.clone()));
        [
            keys(Kind::Pod, &all.pods),
            keys(Kind::Node, &all.nodes),
            keys(Kind::Service, &all.services),
            keys(Kind::LastEndpoint, &all.services),
            keys(Kind::EndpointSlice, &all.slices),
            keys(Kind::Namespace, &all.namespaces),
            keys(Kind::NetworkPolicy, &all.policies),
            keys(Kind::IngressClass, &all.classes),
            keys(Kind::Ingress, &all.ingresses),
            keys(Kind::GatewayClass, &all.gateway_classes),
            keys(Kind::Gateway, &all.gateways),
            keys(Kind::ReferenceGrant, &all.grants),
            keys(Kind::HttpRoute, &all.http_routes),
            keys(Kind::GrpcRoute, &all.grpc_routes),
            configs.collect(),
            standbys.collect(),
        ]
        .concat()
    }

    /// The object as it is now, or its deletion.
    pub(super) fn record(&self, (kind, key): (Kind, ObjectKey)) -> Record {
        Record {
            kind: kind.name(),
            value: self.value(kind, &key),
            key,
        }
    }

    fn value(&self, kind: Kind, key: &ObjectKey) -> Option<Vec<u8>> {
        let all = &self.informers;
        match kind {
            Kind::Pod => json(&self.pod(&*all.pods.get_key(key)?)),
            Kind::Node => json(&peer(&*all.nodes.get_key(key)?)),
            Kind::Service => json(&*all.services.get_key(key)?),
            Kind::EndpointSlice => json(&*all.slices.get_key(key)?),
            Kind::Namespace => json(&*all.namespaces.get_key(key)?),
            Kind::NetworkPolicy => json(&*all.policies.get_key(key)?),
            Kind::IngressClass => json(&*all.classes.get_key(key)?),
            Kind::Ingress => json(&*all.ingresses.get_key(key)?),
            Kind::GatewayClass => json(&*all.gateway_classes.get_key(key)?),
            Kind::Gateway => json(&*all.gateways.get_key(key)?),
            Kind::ReferenceGrant => json(&*all.grants.get_key(key)?),
            Kind::HttpRoute => json(&*all.http_routes.get_key(key)?),
            Kind::GrpcRoute => json(&*all.grpc_routes.get_key(key)?),
            Kind::ConfigMap => self.config(ConfigKind::ConfigMap, key),
            Kind::Secret => self.config(ConfigKind::Secret, key),
            Kind::Standby => {
                let pod = self.queue.standbys.lock().get(key)?.upgrade()?;
                Some(pod.to_vec())
            }
            Kind::LastEndpoint => {
                let last = self.table.last_endpoint(&key.namespace, &key.name)?;
                json(&(last.ip, last.node, last.ports))
            }
        }
    }

    /// The pod with the status that its worker knows, which may be newer than the API's.
    fn pod(&self, bound: &BoundPod) -> Pod {
        let mut pod = bound.whole();
        // It is not the API's object any more: the first list must replace it.
        pod.metadata.resource_version = None;
        let of_api = pod.status.take().unwrap_or_default();
        let progress = self
            .manager
            .progress(pod.metadata.uid.as_deref().unwrap_or_default());
        let progress = progress.and_then(|json| euston_json::from_slice(&json).ok());
        let mut status = progress.unwrap_or_else(|| essentials(&of_api));
        if bound.has_ended() {
            status.phase = of_api.phase;
        }
        // The next process keeps a ready pod in its Services while it starts again.
        let others = bound.others_conditions().iter().cloned();
        status.conditions = Some(others.chain(bound.ready_condition()).collect());
        pod.status = Some(status);
        pod
    }

    fn config(&self, kind: ConfigKind, key: &ObjectKey) -> Option<Vec<u8>> {
        let key = ConfigKey::new(kind, &key.namespace, &key.name);
        let entries: Entries = self.configs.known.get(&key)?.map(|data| {
            let entries = data.iter();
            entries
                .map(|(name, bytes)| (name.clone(), ByteString(bytes.to_vec())))
                .collect()
        });
        json(&entries)
    }

    /// Drops the ConfigMaps and Secrets that no pod, warm standby or route uses.
    pub(super) fn prune_configs(&self) {
        let configs = &self.configs;
        let known = configs.known.keys().into_iter();
        // A warm standby in the checkpoint uses no other object.
        let is_needed = |key: &ConfigKey| &*key.name == ROOT_CA || configs.is_watched(key);
        let mut unused: AHashSet<_> = known.filter(|key| !is_needed(key)).collect();
        if unused.is_empty() {
            return;
        }
        let mut seen = AHashSet::new();
        let pods = self.informers.pods.list();
        for pod in pods.iter().filter(|pod| !pod.has_ended()) {
            let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
            // Replicas share their spec.
            if seen.insert((namespace, std::ptr::from_ref(pod.spec()))) {
                for key in references(namespace, pod) {
                    unused.remove(&key);
                }
            }
        }
        unused.iter().for_each(|key| configs.known.remove(key));
    }
}

/// The ConfigMaps and Secrets that a pod needs to start.
fn references(namespace: &str, pod: &BoundPod) -> Vec<ConfigKey> {
    let spec = pod.spec();
    let mut keys = volumes::needs(namespace, spec.volumes.iter().flatten());
    let containers = spec
        .containers
        .iter()
        .chain(spec.init_containers.iter().flatten());
    keys.extend(containers.flat_map(|container| env::needs(namespace, container)));
    let pull = spec.image_pull_secrets.iter().flatten();
    keys.extend(pull.map(|secret| ConfigKey::new(ConfigKind::Secret, namespace, &secret.name)));
    keys
}

/// What routing needs of a Node. The rest of its status changes often.
fn peer(node: &ApiNode) -> ApiNode {
    let status = node.status.as_ref().map(|status| {
        let conditions = status.conditions.iter().flatten();
        let ready = conditions
            .filter(|c| c.type_ == "Ready")
            .map(|ready| NodeCondition {
                last_heartbeat_time: None,
                ..ready.clone()
            });
        NodeStatus {
            addresses: status.addresses.clone(),
            daemon_endpoints: status.daemon_endpoints.clone(),
            conditions: Some(ready.collect()),
            ..NodeStatus::default()
        }
    });
    ApiNode {
        metadata: ObjectMeta {
            resource_version: None,
            ..node.metadata.clone()
        },
        spec: node.spec.clone(),
        status,
    }
}
