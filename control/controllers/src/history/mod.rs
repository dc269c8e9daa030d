//! ControllerRevisions: the template history of StatefulSets and DaemonSets, used for rollbacks.

mod hash;
mod owner;
mod plan;

use std::sync::Arc;
use std::time::Duration;

use euston_api::owners::controller_of;
use euston_api::selector::LabelSelector;
use euston_client::{Api, Informer, ObjectKey, WorkQueue, WriteFence, errors};
use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::Client;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use serde_json::json;

use crate::Shared;
use crate::claim::{claims, controller_reference, settle};
use crate::error::{Attempt, Error, unless_gone};
use crate::informers::{BY_CONTROLLER, orphans_of};
use crate::statuses::write_status;

pub(crate) use hash::short_hash;
use owner::Revisioned;
use plan::{Source, Write, newest};
pub(crate) use plan::{surplus, template_of};

/// Requeues an owner when one of its revisions is deleted, because that may be the current one.
pub(crate) fn miss<O: Revisioned + 'static>(shared: &Shared, owners: &WorkQueue<ObjectKey>) {
    let queue = owners.clone();
    shared
        .informers
        .controller_revisions
        .on_change(move |delta| {
            if let (Some(gone), None) = (delta.old, delta.new)
                && let Some(owner) = controller_of(&gone.metadata)
                && owner.kind == O::kind(&())
            {
                let namespace = gone.metadata.namespace.as_deref().unwrap_or_default();
                queue.add(ObjectKey::new(namespace, &owner.name));
            }
        });
}

/// Manages the ControllerRevisions for one controller.
pub(crate) struct History {
    client: Client,
    cache: Informer<ControllerRevision>,
    /// Waits for the cache to show written revisions, because new numbers are derived from it.
    fence: WriteFence<ObjectKey>,
}

impl History {
    pub(crate) fn new(shared: &Shared) -> Self {
        Self {
            client: shared.client.clone(),
            cache: shared.informers.controller_revisions.clone(),
            fence: WriteFence::default(),
        }
    }

    /// Drops what is known about an owner that no longer exists.
    pub(crate) fn forget(&self, key: &ObjectKey) {
        self.fence.forget(key);
    }

    /// `None` if the cache has all revisions written for the owner; otherwise how long to wait at most.
    pub(crate) fn behind(&self, key: &ObjectKey) -> Option<Duration> {
        self.fence.behind(key, self.cache.revision())
    }

    /// The revisions that `owner` has, after adopting and releasing.
    pub(crate) async fn owned<O: Revisioned>(
        &self,
        owner: &O,
        selector: &LabelSelector,
    ) -> Result<Vec<Arc<ControllerRevision>>, Error> {
        let meta = owner.meta();
        let namespace = meta.namespace.as_deref().unwrap_or_default();
        let uid = meta.uid.as_deref().unwrap_or_default();
        let mut candidates = self.cache.by_index(BY_CONTROLLER, uid);
        candidates.extend(self.cache.by_index(BY_CONTROLLER, &orphans_of(namespace)));
        settle(&self.client, owner, claims(meta, selector, candidates)).await
    }

    /// Returns the revision for the owner's template, and makes it the newest of `known`.
    ///
    /// # Errors
    /// [`Error::NotYet`] on a hash collision. The collision count in the owner's status is
    /// incremented, so the next attempt uses another name.
    pub(crate) async fn newest<O: Revisioned>(
        &self,
        key: &ObjectKey,
        owner: &O,
        known: &[Arc<ControllerRevision>],
    ) -> Result<ControllerRevision, Error> {
        let source = Source {
            owner: owner.meta(),
            reference: controller_reference(owner),
            template: owner.template(),
            collision_count: owner.collision_count(),
            hash_label: O::HASH_LABEL,
        };
        if let Some(revision) = self.revise(key, &source, known).await? {
            return Ok(revision);
        }
        let count = source.collision_count.unwrap_or_default();
        let counted = owner.with_collision_count(count.saturating_add(1));
        write_status(&self.client, &counted).await?;
        Err(Error::NotYet(format!(
            "hash collision on a revision of {} {key}; retrying with another name",
            O::kind(&())
        )))
    }

    /// Makes the revision for the source's template the newest of `known`; `None` if another template has its name.
    async fn revise(
        &self,
        key: &ObjectKey,
        source: &Source<'_>,
        known: &[Arc<ControllerRevision>],
    ) -> Result<Option<ControllerRevision>, Error> {
        let (revision, write) = newest(source, known);
        let api: Api<ControllerRevision> = Api::namespaced(self.client.clone(), &key.namespace);
        let name = revision.metadata.name.clone().unwrap_or_default();
        let written = match write {
            Write::Nothing => return Ok(Some(revision)),
            Write::Renumber => {
                let patch = json!({
                    "metadata": {
                        "resourceVersion": revision.metadata.resource_version,
                        "annotations": revision.metadata.annotations,
                    },
                    "revision": revision.revision,
                });
                api.patch(&name, &PatchParams::default(), &Patch::Merge(patch))
                    .await
                    .attempting(|| {
                        format!("renumber ControllerRevision {}/{name}", key.namespace)
                    })?
            }
            Write::Create => {
                let attempt = || format!("create ControllerRevision {}/{name}", key.namespace);
                match api.create(&PostParams::default(), &revision).await {
                    Ok(written) => written,
                    Err(error) if errors::is_already_exists(&error) => {
                        let Some(there) = api.get_opt(&name).await.attempting(attempt)? else {
                            return Err(Error::NotYet(format!(
                                "ControllerRevision {}/{name} was deleted; recreating it",
                                key.namespace
                            )));
                        };
                        let owner = source.owner.uid.as_deref().unwrap_or_default();
                        let ours = euston_api::owners::is_controlled_by(&there.metadata, owner);
                        if !ours || there.data.0 != revision.data.0 {
                            return Ok(None);
                        }
                        there
                    }
                    Err(error) => return Err(error).attempting(attempt),
                }
            }
        };
        self.fence.wrote(key.clone(), &written.metadata);
        Ok(Some(written))
    }

    /// Deletes unused revisions.
    pub(crate) async fn drop_old(&self, old: Vec<Arc<ControllerRevision>>) -> Result<(), Error> {
        for revision in old {
            let namespace = revision.metadata.namespace.as_deref().unwrap_or_default();
            let name = revision.metadata.name.as_deref().unwrap_or_default();
            let api: Api<ControllerRevision> = Api::namespaced(self.client.clone(), namespace);
            let params = DeleteParams::background().preconditions(Preconditions {
                uid: revision.metadata.uid.clone(),
                resource_version: revision.metadata.resource_version.clone(),
            });
            unless_gone(api.delete(name, &params).await)
                .attempting(|| format!("delete ControllerRevision {namespace}/{name}"))?;
        }
        Ok(())
    }
}
