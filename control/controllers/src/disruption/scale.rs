//! Finds the desired replicas of pods' owners: from the caches for built-in workloads, and through
//! the `scale` subresource for other kinds.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use ahash::RandomState;
use euston_api::owners;
use euston_client::{Api, errors};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::discovery;
use parking_lot::Mutex;

use crate::Shared;
use crate::error::{Attempt, Error};
use crate::informers::Informers;

/// Why the replica count is unknown.
pub(super) enum Unknown {
    /// A permanent error, which is reported to the user.
    Never(String),
    /// An API request failed and will be retried.
    NotNow(Error),
}

impl From<Error> for Unknown {
    fn from(error: Error) -> Self {
        Self::NotNow(error)
    }
}

/// The total desired replicas of some pods' owners.
#[derive(Debug, Default)]
pub(super) struct Scale {
    pub(super) replicas: i32,
    /// Pods without a controller. They do not add to `replicas`.
    pub(super) unmanaged: Vec<String>,
}

/// Looks up the desired replicas of pods' owners.
#[derive(Default)]
pub(super) struct Scales {
    /// Cached discovery results for other kinds. Bounded by the number of kinds.
    resources: Mutex<HashMap<(String, String), ApiResource, RandomState>>,
}

impl Scales {
    /// Sums the desired replicas of the distinct owners of `pods`.
    pub(super) async fn of(
        &self,
        shared: &Shared,
        namespace: &str,
        pods: &[Arc<Pod>],
    ) -> Result<Scale, Unknown> {
        let mut unmanaged = Vec::new();
        let mut seen = HashSet::new();
        // Keyed by the top-level owner's UID, because the ReplicaSets of a Deployment share one
        // count.
        let mut sizes: HashMap<String, i32> = HashMap::new();
        for pod in pods {
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            let Some(owner) = owners::controller_of(&pod.metadata) else {
                unmanaged.push(name.to_owned());
                continue;
            };
            if !seen.insert(owner.uid.as_str()) {
                continue;
            }
            let (uid, size) = match known(&shared.informers, namespace, owner) {
                Some(known) => known,
                None => (
                    owner.uid.clone(),
                    self.ask(shared, namespace, owner, name).await?,
                ),
            };
            sizes.insert(uid, size);
        }
        Ok(Scale {
            replicas: sizes.into_values().fold(0, i32::saturating_add),
            unmanaged,
        })
    }

    async fn ask(
        &self,
        shared: &Shared,
        namespace: &str,
        owner: &OwnerReference,
        pod: &str,
    ) -> Result<i32, Unknown> {
        let OwnerReference {
            api_version,
            kind,
            name,
            ..
        } = owner;
        let attempt = || format!("read the scale of {kind} {namespace}/{name}");
        let place = (api_version.clone(), kind.clone());
        let known = self.resources.lock().get(&place).cloned();
        let resource = match known {
            Some(resource) => resource,
            None => {
                let (group, version) = api_version
                    .split_once('/')
                    .unwrap_or(("", api_version.as_str()));
                let kind = GroupVersionKind::gvk(group, version, kind);
                let found = discovery::pinned_kind(&shared.client, &kind).await;
                let (resource, _) = found.attempting(attempt)?;
                self.resources
                    .lock()
                    .insert(place.clone(), resource.clone());
                resource
            }
        };
        let api: Api<DynamicObject> =
            Api::namespaced_with(shared.client.clone(), namespace, &resource);
        match api.get_scale(name).await {
            Ok(scale) => Ok(scale
                .spec
                .and_then(|spec| spec.replicas)
                .unwrap_or_default()),
            Err(error) if errors::is_not_found(&error) => {
                // Its CustomResourceDefinition may have changed.
                self.resources.lock().remove(&place);
                let plural = &resource.plural;
                let why = format!(
                    "found no scale for pod \"{pod}\": {plural} \"{name}\" is gone, or its kind does not implement the scale subresource"
                );
                Err(Unknown::Never(why))
            }
            Err(error) => Err(Unknown::NotNow(Error::Api {
                attempt: attempt(),
                source: Box::new(error),
            })),
        }
    }
}

/// The UID and desired replicas of the top-level owner, if it is in the caches.
fn known(informers: &Informers, namespace: &str, owner: &OwnerReference) -> Option<(String, i32)> {
    fn same(meta: &ObjectMeta, owner: &OwnerReference) -> bool {
        meta.uid.as_ref() == Some(&owner.uid)
    }
    let size = |replicas: Option<i32>| replicas.unwrap_or(1);
    let name = &owner.name;
    if let Some(rs) = informers.replica_sets.get(namespace, name)
        && same(&rs.metadata, owner)
    {
        if let Some(above) = owners::controller_of(&rs.metadata)
            && let Some(deployment) = informers.deployments.get(namespace, &above.name)
            && same(&deployment.metadata, above)
        {
            return Some((above.uid.clone(), size(deployment.spec.replicas)));
        }
        return Some((owner.uid.clone(), size(rs.spec.replicas)));
    }
    if let Some(set) = informers.stateful_sets.get(namespace, name)
        && same(&set.metadata, owner)
    {
        return Some((owner.uid.clone(), size(set.spec.replicas)));
    }
    let rc = informers.replication_controllers.get(namespace, name)?;
    let replicas = rc.spec.as_ref().and_then(|spec| spec.replicas);
    same(&rc.metadata, owner).then(|| (owner.uid.clone(), size(replicas)))
}
