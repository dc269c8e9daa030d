//! Issues and checks the standby grants of Deployments; see [`euston_api::standby`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use euston_api::keyvalue;
use euston_api::standby::{GRANT, Grant, GrantedPod};
use euston_client::{Api, ObjectKey, WorkQueue};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use kube::api::ListParams;

use super::annotation;
use crate::informers::{BY_CONTROLLER, BY_STANDBY_CONFIG, Informers, ROOT_CA_CONFIG_MAP};
use crate::pods::is_ready;
use crate::reload::{Source, sources};

/// With more pods than this at the end, the standby may be one that is not granted. Requests then wait for a pod.
const PODS_MAX: usize = 8;

pub(super) fn read(deployment: &Deployment) -> Option<Grant> {
    annotation(&deployment.metadata, GRANT).map(Grant::parse)
}

/// The grant for the ready pods of the Deployment's ReplicaSet `set`; `None` if it has none.
pub(super) async fn issue(
    client: &Client,
    informers: &Informers,
    deployment: &Deployment,
    set: &str,
) -> Result<Option<Grant>, kube::Error> {
    let namespace = deployment.metadata.namespace.as_deref().unwrap_or_default();
    let owner = informers.replica_sets.get(namespace, set);
    let Some(uid) = owner.and_then(|owner| owner.metadata.uid.clone()) else {
        return Ok(None);
    };
    let api: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let is_pinned = |image: &Option<String>| image.as_ref().is_some_and(|one| one.contains('@'));
    let containers = deployment
        .spec
        .template
        .spec
        .iter()
        .flat_map(|spec| &spec.containers);
    let uses_tags = !containers.map(|container| &container.image).all(is_pinned);
    let (mut pods, mut images) = (Vec::new(), BTreeSet::new());
    for pod in informers.pods.by_index(BY_CONTROLLER, &uid) {
        let Some(granted) = granted(&pod).filter(|_| pods.len() < PODS_MAX) else {
            continue;
        };
        pods.push(granted);
        if uses_tags {
            // The shared cache omits the container statuses of running pods. This controller may list pods, but not get them.
            let name = format!("metadata.name={}", ObjectKey::of(&pod.metadata).name);
            let mut whole = api.list(&ListParams::default().fields(&name)).await?.items;
            let statuses = whole.pop().and_then(|pod| pod.status?.container_statuses);
            images.extend(statuses.into_iter().flatten().map(|status| status.image_id));
        }
    }
    let template = deployment.spec.template.metadata.as_ref();
    let buckets = template.and_then(|meta| annotation(meta, keyvalue::ANNOTATION));
    Ok((!pods.is_empty()).then(|| Grant {
        replica_set: set.to_owned(),
        pods,
        buckets: keyvalue::declared(buckets).map(str::to_owned).collect(),
        config: config_versions(informers, deployment),
        images,
    }))
}

fn granted(pod: &Arc<Pod>) -> Option<GrantedPod> {
    if !is_ready(pod) || pod.metadata.deletion_timestamp.is_some() {
        return None;
    }
    Some(GrantedPod {
        uid: pod.metadata.uid.clone()?,
        node: pod.spec.as_ref()?.node_name.clone()?,
        ip: pod.status.as_ref()?.pod_ip.clone()?,
    })
}

/// Whether a new pod of `set`, the current ReplicaSet, would be configured as the granted ones were.
pub(super) fn is_current(
    informers: &Informers,
    deployment: &Deployment,
    set: Option<&str>,
    grant: &Grant,
) -> bool {
    set == Some(&grant.replica_set) && grant.config == config_versions(informers, deployment)
}

fn config_versions(informers: &Informers, deployment: &Deployment) -> BTreeMap<String, String> {
    let namespace = deployment.metadata.namespace.as_deref().unwrap_or_default();
    let mut sources = sources(&deployment.spec.template);
    // Admission adds it to the pod, with the token.
    sources.insert(Source::ConfigMap(ROOT_CA_CONFIG_MAP.to_owned()));
    let version = |source: &Source| match source {
        Source::ConfigMap(name) => informers
            .config_maps
            .get(namespace, name)?
            .metadata
            .resource_version
            .clone(),
        Source::Secret(name) => informers
            .secrets
            .get(namespace, name)?
            .metadata
            .resource_version
            .clone(),
    };
    let entry = |source: &Source| (source.to_string(), version(source).unwrap_or_default());
    sources.iter().map(entry).collect()
}

/// Queues the Deployments whose grants depend on a ConfigMap or Secret that changes.
pub(super) fn follow_config(informers: &Informers, queue: &WorkQueue<ObjectKey>) {
    let handler = |source: fn(String) -> Source| {
        let (deployments, queue) = (informers.deployments.clone(), queue.clone());
        move |meta: &ObjectMeta| {
            let key = ObjectKey::of(meta);
            let value = format!("{}/{}", key.namespace, source(key.name.to_string()));
            for deployment in deployments.by_index(BY_STANDBY_CONFIG, &value) {
                queue.add(ObjectKey::of(&deployment.metadata));
            }
        }
    };
    let (map, secret) = (handler(Source::ConfigMap), handler(Source::Secret));
    informers.config_maps.on_change(move |delta| {
        delta
            .latest()
            .into_iter()
            .for_each(|one| map(&one.metadata))
    });
    informers.secrets.on_change(move |delta| {
        delta
            .latest()
            .into_iter()
            .for_each(|one| secret(&one.metadata))
    });
}
