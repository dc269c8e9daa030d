//! Listing, deleting and recreating API objects during a recovery.

use std::collections::BTreeSet;
use std::fmt::Debug;

use anyhow::{Context, ensure};
use euston_api::labels::NAMESPACE_NODE_LEASE;
use euston_api::volumes;
use euston_client::{Api, errors};
use futures::StreamExt;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{
    DeleteParams, ListParams, ObjectMeta, Patch, PatchParams, PostParams, Preconditions,
};
use kube::{Client, Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::volume_transfer::{has_controller, has_ended};

/// Objects that are handled at a time. A node accepts more volume transfers than this.
const CONCURRENCY: usize = 8;

#[derive(Clone)]
pub(super) struct Objects {
    pub(super) client: Client,
    /// Every later revision was written after the restore.
    pub(super) revision: u64,
}

impl Objects {
    /// The nodes that have renewed their lease since the restore.
    pub(super) async fn reconnected(&self) -> anyhow::Result<BTreeSet<String>> {
        let leases: Api<Lease> = Api::namespaced(self.client.clone(), NAMESPACE_NODE_LEASE);
        let is_renewed = |lease: &&Lease| {
            let version = lease
                .resource_version()
                .and_then(|text| text.parse::<u64>().ok());
            version.is_some_and(|version| version > self.revision)
        };
        let all = leases.list(&ListParams::default()).await?;
        Ok(all
            .items
            .iter()
            .filter(is_renewed)
            .map(Lease::name_any)
            .collect())
    }

    pub(super) async fn list<K: Object>(&self) -> anyhow::Result<Vec<K>> {
        let all = Api::<K>::all(self.client.clone());
        Ok(all.list(&ListParams::default()).await?.items)
    }

    fn api_of<K: Object<Scope = NamespaceResourceScope>>(&self, object: &K) -> Api<K> {
        Api::namespaced(self.client.clone(), &object.namespace().unwrap_or_default())
    }

    /// Deletes this very object without a grace period.
    pub(super) async fn delete<K: Object<Scope = NamespaceResourceScope>>(
        &self,
        object: K,
    ) -> anyhow::Result<()> {
        let params = DeleteParams::default()
            .grace_period(0)
            .preconditions(Preconditions {
                uid: object.uid(),
                resource_version: None,
            });
        let deleted = self
            .api_of(&object)
            .delete(&object.name_any(), &params)
            .await;
        unless_gone(deleted).with_context(|| format!("cannot delete {}", describe(&object)))
    }

    /// Replaces `old` with `new` of the same name, unless a controller has done so.
    pub(super) async fn recreate<K: Object<Scope = NamespaceResourceScope>>(
        &self,
        new: K,
        old: K,
    ) -> anyhow::Result<()> {
        let (api, name, uid) = (self.api_of(&old), old.name_any(), old.uid());
        self.delete(old).await?;
        if let Some(present) = api.get_opt(&name).await? {
            if present.uid() != uid {
                return Ok(());
            }
            // The finalizers would wait for the lost node. `new` has them again.
            let patch = json!({"metadata": {"resourceVersion": present.resource_version(), "finalizers": null}});
            unless_gone(
                api.patch(&name, &PatchParams::default(), &Patch::Merge(patch))
                    .await,
            )?;
        }
        match api.create(&PostParams::default(), &new).await {
            Err(error) if errors::is_already_exists(&error) => {
                let is_replaced = api.get(&name).await?.uid() != uid;
                ensure!(is_replaced, "{} is not deleted yet", describe(&new));
                Ok(())
            }
            Err(error) if errors::is_namespace_terminating(&error) => Ok(()),
            created => {
                unless_gone(created).with_context(|| format!("cannot create {}", describe(&new)))
            }
        }
    }
}

pub(super) trait Object:
    Resource<DynamicType = ()> + Clone + Debug + Serialize + DeserializeOwned
{
}

impl<K: Resource<DynamicType = ()> + Clone + Debug + Serialize + DeserializeOwned> Object for K {}

/// Runs `action` on all items, and returns the first error.
pub(super) async fn for_each<T, F: Future<Output = anyhow::Result<()>>>(
    items: Vec<T>,
    action: impl Fn(T) -> F,
) -> anyhow::Result<()> {
    let results = futures::stream::iter(items)
        .map(action)
        .buffer_unordered(CONCURRENCY);
    results.collect::<Vec<_>>().await.into_iter().collect()
}

/// Accepts that the object is gone or has been replaced.
pub(super) fn unless_gone<T>(result: kube::Result<T>) -> kube::Result<()> {
    match result {
        Err(error) if errors::is_not_found(&error) || errors::is_conflict(&error) => Ok(()),
        result => result.map(drop),
    }
}

pub(super) fn describe(object: &impl Resource) -> String {
    format!(
        "{}/{}",
        object.namespace().unwrap_or_default(),
        object.name_any()
    )
}

pub(super) fn is_bare(pod: &Pod) -> bool {
    !has_controller(pod) && !has_ended(pod) && pod.metadata.deletion_timestamp.is_none()
}

/// The metadata that a client supplies.
fn fresh(meta: &ObjectMeta) -> ObjectMeta {
    ObjectMeta {
        name: meta.name.clone(),
        namespace: meta.namespace.clone(),
        labels: meta.labels.clone(),
        annotations: meta.annotations.clone(),
        finalizers: meta.finalizers.clone(),
        owner_references: meta.owner_references.clone(),
        ..ObjectMeta::default()
    }
}

pub(super) fn unscheduled(pod: &Pod) -> Pod {
    let mut spec = pod.spec.clone().unwrap_or_default();
    (spec.node_name, spec.ephemeral_containers) = (None, None);
    Pod {
        metadata: fresh(&pod.metadata),
        spec: Some(spec),
        status: None,
    }
}

pub(super) fn unbound(claim: &PersistentVolumeClaim) -> PersistentVolumeClaim {
    let mut new = PersistentVolumeClaim {
        metadata: fresh(&claim.metadata),
        spec: claim.spec.clone(),
        status: None,
    };
    new.spec.get_or_insert_default().volume_name = None;
    let of_binding = [
        volumes::SELECTED_NODE,
        volumes::BIND_COMPLETED,
        volumes::BOUND_BY_CONTROLLER,
        volumes::PROVISIONER,
        volumes::PROVISIONER_BETA,
    ];
    new.annotations_mut()
        .retain(|name, _| !of_binding.contains(&name.as_str()));
    new
}
