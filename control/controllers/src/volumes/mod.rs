//! Binds, provisions, protects and reclaims PersistentVolumes and their claims. Follows
//! <https://kubernetes.io/docs/concepts/storage/persistent-volumes/>.
//!
//! [`plan`] handles claims, [`reclaim`] volumes, and [`provision`] creates volumes that are
//! directories on a node. The node watches the volumes that carry its name, and keeps a finalizer
//! on them until their data is deleted. Deletion therefore waits for a node that is down.

pub(crate) mod ephemeral;
mod plan;
#[cfg(test)]
mod plan_tests;
mod provision;
mod reclaim;

use std::fmt::Debug;
use std::sync::{Arc, Weak};

use euston_api::volumes::{
    SELECTED_NODE, annotation, claim_class, free_class, local_path_node, pod_claims,
};
use euston_client::{Api, EventRecorder, Next, ObjectKey, WorkQueue, errors, reference};
use k8s_openapi::api::core::v1::{
    ObjectReference, PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimStatus,
    PersistentVolumeStatus, Pod,
};
use kube::Resource;
use kube::api::{DeleteParams, PostParams, Preconditions};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Shared;
use crate::error::{Attempt, Error, unless_gone};
use crate::informers::{
    BY_CLAIM, CLAIMS_OF_VOLUME, CLAIMS_WITHOUT_VOLUME, FREE_VOLUMES, VOLUMES_ON_NODE, claim_value,
};
use crate::run::{Reconcile, run_controller};
use plan::{ClaimContext, Note};

/// Claims and volumes reconciled concurrently. If two claims choose the same volume, its
/// resourceVersion lets only one bind.
const WORKERS: usize = 8;

/// Keys without a namespace are volumes, the others claims.
struct Volumes {
    shared: Arc<Shared>,
    queue: WorkQueue<ObjectKey>,
    events: EventRecorder,
}

pub(crate) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    subscribe(&shared, &queue);
    let controller = Volumes {
        shared: shared.clone(),
        queue: queue.clone(),
        events: EventRecorder::new(shared.client.clone(), "persistentvolume-controller", None),
    };
    run_controller("persistentvolume", queue, WORKERS, &shared, controller).await;
}

/// The claims of a pod.
fn claims_of(pod: &Pod) -> impl Iterator<Item = ObjectKey> {
    let namespace = pod.metadata.namespace.clone().unwrap_or_default();
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let claims = pod.spec.as_ref().map(|spec| pod_claims(name, spec));
    claims
        .into_iter()
        .flatten()
        .map(move |claim| ObjectKey::new(&namespace, &claim.claim))
}

fn subscribe(shared: &Arc<Shared>, queue: &WorkQueue<ObjectKey>) {
    // Handlers belong to the informers, which the controllers share: they must not keep them alive.
    let weak: Weak<Shared> = Arc::downgrade(shared);
    let claims_with = move |index: &'static str, value: &str| {
        let shared = weak.upgrade();
        shared.map_or_else(Vec::new, |shared| {
            let found = shared.informers.volume_claims.by_index(index, value);
            found.iter().map(|c| ObjectKey::of(&c.metadata)).collect()
        })
    };
    let enqueue = |keys: Vec<ObjectKey>, queue: &WorkQueue<ObjectKey>| {
        keys.into_iter().for_each(|key| queue.add(key));
    };
    let informers = &shared.informers;
    informers.volume_claims.on_change({
        let queue = queue.clone();
        move |delta| {
            let Some(claim) = delta.latest() else { return };
            queue.add(ObjectKey::of(&claim.metadata));
            let volume = claim.spec.as_ref().and_then(|s| s.volume_name.as_deref());
            if let Some(volume) = volume.filter(|name| !name.is_empty()) {
                queue.add(ObjectKey::cluster(volume));
            }
        }
    });
    informers.volumes.on_change({
        let (queue, claims_with) = (queue.clone(), claims_with.clone());
        move |delta| {
            let Some(volume) = delta.latest() else { return };
            let name = volume.metadata.name.as_deref().unwrap_or_default();
            queue.add(ObjectKey::cluster(name));
            enqueue(claims_with(CLAIMS_OF_VOLUME, name), &queue);
            if let Some(claim) = volume.spec.as_ref().and_then(|s| s.claim_ref.as_ref()) {
                let namespace = claim.namespace.as_deref().unwrap_or_default();
                let name = claim.name.as_deref().unwrap_or_default();
                queue.add(ObjectKey::new(namespace, name));
            }
            if let Some(class) = delta.new.and_then(|new| free_class(new))
                && delta.old.and_then(|old| free_class(old)) != Some(class)
            {
                enqueue(claims_with(CLAIMS_WITHOUT_VOLUME, class), &queue);
            }
        }
    });
    informers.storage_classes.on_change({
        let queue = queue.clone();
        move |delta| {
            let name = delta.new.and_then(|class| class.metadata.name.as_deref());
            if let Some(name) = name {
                enqueue(claims_with(CLAIMS_WITHOUT_VOLUME, name), &queue);
            }
        }
    });
    informers.pods.on_change({
        let queue = queue.clone();
        move |delta| {
            let node = |pod: Option<&Arc<Pod>>| {
                pod.map(|pod| pod.spec.as_ref().and_then(|s| s.node_name.clone()))
            };
            // Nothing else of a pod matters to its claims.
            if node(delta.old) != node(delta.new)
                && let Some(pod) = delta.latest()
            {
                claims_of(pod).for_each(|claim| queue.add(claim));
            }
        }
    });
    informers.nodes.on_change({
        let (queue, weak) = (queue.clone(), Arc::downgrade(shared));
        move |delta| {
            if let (Some(gone), None, Some(shared)) = (delta.old, delta.new, weak.upgrade()) {
                let name = gone.metadata.name.as_deref().unwrap_or_default();
                for volume in shared.informers.volumes.by_index(VOLUMES_ON_NODE, name) {
                    queue.add(ObjectKey::of(&volume.metadata));
                }
            }
        }
    });
}

impl Reconcile for Volumes {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        if key.namespace.is_empty() {
            self.volume(key).await
        } else {
            Box::pin(self.claim(key)).await
        }
    }
}

impl Volumes {
    async fn claim(&self, key: &ObjectKey) -> Result<Next, Error> {
        let informers = &self.shared.informers;
        let Some(claim) = informers.volume_claims.get_key(key) else {
            return Ok(Next::Done);
        };
        let around = self.around(key, &claim).await?;
        let plan = plan::plan(&claim, &around);
        if let Some(volume) = plan.volume {
            let api: Api<PersistentVolume> = Api::all(self.shared.client.clone());
            let name = volume.metadata.name.clone().unwrap_or_default();
            if volume.metadata.resource_version.is_some() {
                let was = around.volume(&name);
                put(&api, was.as_deref().unwrap_or(&volume), &volume).await?;
            } else {
                match api.create(&PostParams::default(), &volume).await {
                    // Just created and not yet in the cache. Its arrival requeues the claim.
                    Err(error) if errors::is_already_exists(&error) => {
                        return Err(Error::NotYet(format!(
                            "PersistentVolume {name} for the claim {key} was created but is not in the cache yet"
                        )));
                    }
                    made => made.map(drop).attempting(|| {
                        format!("create PersistentVolume {name} for the claim {key}")
                    })?,
                }
            }
        }
        let api: Api<PersistentVolumeClaim> =
            Api::namespaced(self.shared.client.clone(), &key.namespace);
        put(&api, &claim, &plan.claim).await?;
        self.tell(&reference(&*claim), plan.notes);
        Ok(Next::Done)
    }

    async fn around(
        &self,
        key: &ObjectKey,
        claim: &PersistentVolumeClaim,
    ) -> Result<ClaimContext, Error> {
        let informers = &self.shared.informers;
        let name = claim.spec.as_ref().and_then(|s| s.volume_name.as_deref());
        let name = name.filter(|name| !name.is_empty());
        let mut named = name.and_then(|name| informers.volumes.get("", name));
        if let (Some(name), None) = (name, &named) {
            // Do not declare the claim lost based on a stale cache.
            named = Api::<PersistentVolume>::all(self.shared.client.clone())
                .get_opt(name)
                .await
                .attempting(|| format!("read PersistentVolume {name} of the claim {key}"))?
                .map(Arc::new);
        }
        let of_claim = claim_value(&key.namespace, &key.name);
        let mut candidates = Vec::new();
        if name.is_none() {
            candidates = informers.volumes.by_index(BY_CLAIM, &of_claim);
            let class = claim_class(claim);
            candidates.extend(informers.volumes.by_index(FREE_VOLUMES, class));
        }
        let pods = informers.pods.by_index(BY_CLAIM, &of_claim);
        let on_node = |pod: &Arc<Pod>| {
            let node = pod.spec.as_ref().and_then(|s| s.node_name.as_deref());
            node.is_some_and(|node| !node.is_empty())
        };
        // A terminated pod still counts until its object is deleted.
        let (placed, waiting): (Vec<_>, Vec<_>) = pods.into_iter().partition(on_node);
        let node = annotation(&claim.metadata, SELECTED_NODE);
        let mut waiting: Vec<String> = waiting
            .iter()
            .filter(|pod| !crate::pods::is_finished(pod))
            .filter_map(|pod| pod.metadata.name.clone())
            .collect();
        waiting.sort_unstable();
        Ok(ClaimContext {
            named,
            candidates,
            class: informers.storage_classes.get("", claim_class(claim)),
            waiting,
            // The node refuses to mount a claim that is being deleted, and keeps the data of pods that have it.
            used: !placed.is_empty(),
            node_known: node.is_some_and(|node| informers.nodes.get("", node).is_some()),
        })
    }

    async fn volume(&self, key: &ObjectKey) -> Result<Next, Error> {
        let informers = &self.shared.informers;
        let Some(volume) = informers.volumes.get_key(key) else {
            return Ok(Next::Done);
        };
        let claim = self.claim_of(&volume).await?;
        let node_known =
            local_path_node(&volume).is_some_and(|node| informers.nodes.get("", node).is_some());
        let plan = reclaim::plan(
            &volume,
            claim.as_deref(),
            node_known,
            crate::clock::Clock.now(),
        );
        let api: Api<PersistentVolume> = Api::all(self.shared.client.clone());
        // A full store rejects the new phase, until the volume is being deleted.
        let updated = put(&api, &volume, &plan.volume).await;
        if plan.delete {
            let preconditions = Preconditions {
                uid: volume.metadata.uid.clone(),
                // The update also checks that the reclaim policy is still the same.
                resource_version: (volume.metadata.resource_version.clone())
                    .filter(|_| updated.is_err()),
            };
            let params = DeleteParams::default().preconditions(preconditions);
            unless_gone(api.delete(&key.name, &params).await)
                .attempting(|| format!("delete PersistentVolume {key}, whose claim is gone"))?;
        }
        updated?;
        self.tell(&reference(&*volume), plan.notes);
        if let Some(claim) = claim
            && claim.spec.as_ref().is_none_or(|s| s.volume_name.is_none())
        {
            self.queue.add(ObjectKey::of(&claim.metadata));
        }
        Ok(Next::Done)
    }

    /// The claim that a volume refers to.
    async fn claim_of(
        &self,
        volume: &PersistentVolume,
    ) -> Result<Option<Arc<PersistentVolumeClaim>>, Error> {
        let Some(reference) = volume.spec.as_ref().and_then(|s| s.claim_ref.as_ref()) else {
            return Ok(None);
        };
        let (namespace, name) = (
            reference.namespace.as_deref().unwrap_or_default(),
            reference.name.as_deref().unwrap_or_default(),
        );
        let known = self.shared.informers.volume_claims.get(namespace, name);
        let same = |claim: &Arc<PersistentVolumeClaim>| claim.metadata.uid == reference.uid;
        if known.as_ref().is_some_and(same)
            || reference.uid.is_none()
            || reclaim::is_released(volume)
        {
            return Ok(known);
        }
        // Releasing a volume can delete its data, so do not rely on the cache.
        let api: Api<PersistentVolumeClaim> =
            Api::namespaced(self.shared.client.clone(), namespace);
        let found = api
            .get_opt(name)
            .await
            .attempting(|| format!("read the PersistentVolumeClaim {namespace}/{name}"))?;
        Ok(found.map(Arc::new))
    }

    fn tell(&self, about: &ObjectReference, notes: Vec<Note>) {
        for note in notes {
            self.events
                .event(about, note.type_, note.reason, note.message);
        }
    }
}

impl ClaimContext {
    fn volume(&self, name: &str) -> Option<Arc<PersistentVolume>> {
        let known = self.named.iter().chain(&self.candidates);
        let mut known = known.filter(|v| v.metadata.name.as_deref() == Some(name));
        known.next().cloned()
    }
}

/// An object whose status is written apart from the rest.
trait Halves:
    Resource<DynamicType = ()> + Clone + Debug + PartialEq + Serialize + DeserializeOwned
{
    type Status: PartialEq + Clone;
    fn status(&mut self) -> &mut Option<Self::Status>;
}

impl Halves for PersistentVolume {
    type Status = PersistentVolumeStatus;
    fn status(&mut self) -> &mut Option<Self::Status> {
        &mut self.status
    }
}

impl Halves for PersistentVolumeClaim {
    type Status = PersistentVolumeClaimStatus;
    fn status(&mut self) -> &mut Option<Self::Status> {
        &mut self.status
    }
}

/// Writes what differs. Both writes carry the resourceVersion of what was read. An object that is gone needs nothing.
async fn put<K: Halves>(api: &Api<K>, was: &K, next: &K) -> Result<(), Error> {
    let name = next.meta().name.clone().unwrap_or_default();
    let attempt = |what: &str| format!("write {what} {} {name}", K::kind(&()));
    let mut next = next.clone();
    let status = next.status().take();
    let mut stored = was.clone();
    let had = stored.status().take();
    if stored != next {
        *next.status() = had.clone();
        let written = api.replace(&name, &PostParams::default(), &next).await;
        match written {
            Ok(written) => stored = written,
            Err(error) if errors::is_not_found(&error) => return Ok(()),
            Err(error) => return Err(error).attempting(|| attempt("the")),
        }
        let meta = stored.meta();
        if meta.deletion_timestamp.is_some() && meta.finalizers.iter().flatten().next().is_none() {
            return Ok(());
        }
    }
    if had != status {
        *stored.status() = status;
        match api
            .replace_status(&name, &PostParams::default(), &stored)
            .await
        {
            Err(error) if errors::is_not_found(&error) => {}
            written => {
                written.map(drop).attempting(|| attempt("the status of"))?;
            }
        }
    }
    Ok(())
}
