//! The pods that share a schedule: those of a Deployment or of another controller, or a single pod.

use std::sync::Arc;

use euston_api::labels::DEPLOYMENT_REVISION;
use euston_api::owners::controller_of;
use euston_api::scaling::SCALE_TO_ZERO;
use euston_client::ObjectKey;
use euston_knative::names::labels;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use crate::informers::{BY_CONTROLLER, Informers};
use crate::pods::is_ready;

pub(super) struct Workload {
    pub(super) kind: String,
    /// Its name, or that of the Knative Configuration that it is a revision of.
    pub(super) application: String,
    deployment: Option<Arc<Deployment>>,
    /// A later Knative revision has its schedules.
    pub(super) is_superseded: bool,
    /// The pods that can take a run, with their revisions; newest first.
    pub(super) pods: Vec<(u64, Arc<Pod>)>,
}

/// The workload of a pod.
pub(super) fn owner(informers: &Informers, pod: &Pod) -> OwnerReference {
    let key = ObjectKey::of(&pod.metadata);
    let direct = controller_of(&pod.metadata);
    let set = direct.filter(|owner| owner.kind == "ReplicaSet");
    let set = set.and_then(|set| informers.replica_sets.get(&key.namespace, &set.name));
    let above = set.as_ref().and_then(|set| controller_of(&set.metadata));
    let owner = above.or(direct).cloned().unwrap_or_else(|| OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Pod".to_owned(),
        name: key.name.to_string(),
        uid: pod.metadata.uid.clone().unwrap_or_default(),
        ..OwnerReference::default()
    });
    OwnerReference {
        controller: Some(true),
        block_owner_deletion: None,
        ..owner
    }
}

/// A workload as the key of a work queue.
pub(super) fn key(namespace: &str, owner: &OwnerReference) -> ObjectKey {
    let OwnerReference {
        kind, name, uid, ..
    } = owner;
    ObjectKey::new(namespace, &format!("{kind}/{name}/{uid}"))
}

impl Workload {
    /// Users can write owner references, so only the key's namespace is searched.
    pub(super) fn find(informers: &Informers, key: &ObjectKey) -> Self {
        let mut parts = key.name.splitn(3, '/');
        let [kind, name, uid] = [(); 3].map(|()| parts.next().unwrap_or_default());
        let controlled = |uid: &str| informers.pods.by_index(BY_CONTROLLER, uid).into_iter();
        let single = (kind == "Pod").then(|| informers.pods.get(&key.namespace, name));
        let direct = controlled(uid).chain(single.flatten());
        let mut pods: Vec<_> = direct.map(|pod| (0, pod)).collect();
        for set in informers.replica_sets.by_index(BY_CONTROLLER, uid) {
            let own = controlled(set.metadata.uid.as_deref().unwrap_or_default());
            pods.extend(own.map(|pod| (revision(&set.metadata), pod)));
        }
        pods.retain(|(_, pod)| {
            pod.metadata.namespace.as_deref() == Some(&key.namespace)
                && pod.metadata.deletion_timestamp.is_none()
                && is_ready(pod)
        });
        pods.sort_by_cached_key(|(revision, pod)| {
            let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
            std::cmp::Reverse((*revision, created, pod.metadata.name.clone()))
        });
        let deployment = informers.deployments.get(&key.namespace, name);
        let deployment = deployment.filter(|one| one.metadata.uid.as_deref() == Some(uid));
        let knative = deployment.as_deref().and_then(knative_revision);
        let is_superseded = knative.is_some_and(|(configuration, generation)| {
            let mut all = informers
                .deployments
                .list_namespace(&key.namespace)
                .into_iter();
            all.any(|other| {
                knative_revision(&other).is_some_and(|(c, g)| c == configuration && g > generation)
                    && has_served(&other)
            })
        });
        Self {
            kind: kind.to_owned(),
            application: knative.map_or(name, |(name, _)| name).to_owned(),
            is_superseded,
            deployment,
            pods,
        }
    }

    /// Its Deployment, if that scales to zero and is to be woken for schedules.
    pub(super) fn autoscaled(&self) -> Option<ObjectKey> {
        let meta = &self.deployment.as_ref()?.metadata;
        let is_autoscaled = meta.annotations.as_ref()?.contains_key(SCALE_TO_ZERO);
        (is_autoscaled && !self.is_superseded).then(|| ObjectKey::of(meta))
    }

    /// The revision that its next pod will have.
    pub(super) fn revision(&self) -> u64 {
        (self.deployment.as_ref()).map_or(0, |one| revision(&one.metadata))
    }
}

fn revision(meta: &ObjectMeta) -> u64 {
    let text = meta
        .annotations
        .as_ref()
        .and_then(|all| all.get(DEPLOYMENT_REVISION));
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// The Configuration and its generation.
fn knative_revision(deployment: &Deployment) -> Option<(&str, u64)> {
    let all = deployment.metadata.labels.as_ref()?;
    let generation = all.get(labels::GENERATION)?.parse().ok()?;
    Some((all.get(labels::CONFIGURATION)?, generation))
}

fn has_served(deployment: &Deployment) -> bool {
    deployment.status.as_ref().is_some_and(|status| {
        let mut conditions = status.conditions.iter().flatten();
        status.ready_replicas.unwrap_or(0) > 0
            || conditions.any(|one| one.reason.as_deref() == Some("NewReplicaSetAvailable"))
    })
}
