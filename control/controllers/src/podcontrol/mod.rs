//! Creates and deletes pods for any kind of owner, and accounts for writes that the cache does not
//! show yet.

mod messages;
mod pending_limit;
mod template;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use ahash::RandomState;
use bytes::Bytes;
use euston_client::{Api, EventRecorder, EventType, Informer, ObjectKey, WriteFence, errors};
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta;
use kube::Client;
use kube::api::{DeleteParams, Preconditions};
use parking_lot::Mutex;

use crate::Shared;
use crate::claim::newest_owned;
use crate::error::{Attempt, Error, explain};
use crate::{pods, writes};

pub(crate) use pending_limit::{OwnersAtLimit, is_crowded, room};
pub(crate) use template::{encode, pod, post};

/// Maximum pods created or deleted per reconcile, so that a huge owner does not hold a worker for
/// long.
pub(crate) const BURST_MAX: usize = 2048;

/// A create or delete that failed, for a condition of the owner.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl Failure {
    fn new(reason: &'static str, error: &Error) -> Self {
        Self {
            reason,
            message: error.api().map_or_else(|| error.to_string(), explain),
        }
    }
}

type Uids = Arc<Mutex<HashSet<String, RandomState>>>;

/// Writes the pods of one controller's owners.
pub(crate) struct PodControl {
    client: Client,
    cache: Informer<Pod>,
    recorder: EventRecorder,
    /// Waits for the cache to show created pods.
    fence: WriteFence<ObjectKey>,
    /// UIDs of deleted pods that the cache still shows as active. Bounded by the deletions in
    /// flight, because a pod's next event removes its UID.
    doomed: Uids,
    /// Owners with a write whose outcome is unknown. They are checked against the API once. Bounded
    /// by the number of owners.
    unsure: Mutex<HashSet<ObjectKey, RandomState>>,
    crowded: OwnersAtLimit,
}

impl PodControl {
    /// Starts watching pods. Call this before adding the controller's own handler to the pod
    /// informer, so that each event is processed here before it queues a key.
    pub(crate) fn new(shared: &Shared, recorder: EventRecorder) -> Self {
        let doomed = Uids::default();
        shared.informers.pods.on_change({
            let doomed = doomed.clone();
            move |delta| {
                if let Some(pod) = delta.old
                    && delta.new.is_none_or(|new| {
                        new.metadata.uid != pod.metadata.uid || pods::is_terminating(new)
                    })
                    && let Some(uid) = &pod.metadata.uid
                {
                    doomed.lock().remove(uid);
                }
            }
        });
        Self {
            client: shared.client.clone(),
            cache: shared.informers.pods.clone(),
            recorder,
            fence: WriteFence::default(),
            doomed,
            unsure: Mutex::default(),
            crowded: OwnersAtLimit::default(),
        }
    }

    /// Drops what is known about an owner that no longer exists.
    pub(crate) fn forget(&self, key: &ObjectKey) {
        self.fence.forget(key);
        self.unsure.lock().remove(key);
        self.crowded.forget(key);
    }

    /// Records an event if the owner `about` has reached the limit of pending pods, and returns the
    /// failure for its status.
    pub(crate) fn note_crowd(
        &self,
        key: &ObjectKey,
        about: &ObjectReference,
        is_crowded: bool,
    ) -> Option<Failure> {
        self.crowded.note(key, about, &self.recorder, is_crowded)
    }

    /// `None` if the cache has all pods created for the owner. Otherwise the longest time to wait;
    /// the pods' events normally requeue the owner sooner.
    pub(crate) async fn behind(
        &self,
        key: &ObjectKey,
        owner_uid: &str,
        selector: &meta::v1::LabelSelector,
    ) -> Result<Option<Duration>, Error> {
        let overdue = self.fence.is_overdue(key, self.cache.revision());
        if overdue || self.unsure.lock().contains(key) {
            self.look_again(key, owner_uid, selector).await?;
        }
        Ok(self.fence.behind(key, self.cache.revision()))
    }

    /// Resets the fence from the pods that exist in the API. Used after a write whose outcome is
    /// unknown or that the cache has not shown for too long, so that the fence waits for all
    /// existing pods and for no deleted ones.
    async fn look_again(
        &self,
        key: &ObjectKey,
        owner_uid: &str,
        selector: &meta::v1::LabelSelector,
    ) -> Result<(), Error> {
        let newest = newest_owned::<Pod>(&self.client, key, owner_uid, selector).await?;
        self.fence.forget(key);
        if let Some(pod) = newest {
            self.fence.wrote(key.clone(), &pod);
        }
        self.unsure.lock().remove(key);
        Ok(())
    }

    /// Whether the pod's deletion was requested and the cache does not show it yet.
    pub(crate) fn is_doomed(&self, pod: &Pod) -> bool {
        let doomed = self.doomed.lock();
        !doomed.is_empty()
            && pod
                .metadata
                .uid
                .as_ref()
                .is_some_and(|uid| doomed.contains(uid))
    }

    /// Filters out the pods whose deletion was requested.
    pub(crate) fn without_doomed(&self, mut owned: Vec<Arc<Pod>>) -> Vec<Arc<Pod>> {
        let doomed = self.doomed.lock();
        if !doomed.is_empty() {
            owned.retain(|pod| {
                !pod.metadata
                    .uid
                    .as_ref()
                    .is_some_and(|uid| doomed.contains(uid))
            });
        }
        owned
    }

    /// Creates `count` pods for the owner `about` with slow start. `body` returns each encoded pod.
    /// No more are started after a failure.
    pub(crate) async fn create(
        &self,
        key: &ObjectKey,
        about: &ObjectReference,
        count: usize,
        body: impl Fn(usize) -> Bytes,
    ) -> Result<(), (Failure, Error)> {
        let outcome = writes::slow_start(count, |i| {
            let body = body(i);
            async move { template::post(&self.client, &key.namespace, &body).await }
        })
        .await;
        for created in &outcome.done {
            self.fence.wrote(key.clone(), created);
            let name = created.name.as_deref().unwrap_or_default();
            let message = messages::created(about, name);
            self.recorder
                .event(about, EventType::Normal, "SuccessfulCreate", message);
        }
        if outcome
            .failed
            .iter()
            .filter_map(Error::api)
            .any(|error| errors::outcome_unknown(error) || errors::is_already_exists(error))
        {
            self.unsure.lock().insert(key.clone());
        }
        let Some(error) = outcome.failed.into_iter().next() else {
            return Ok(());
        };
        if error.api().is_some_and(errors::is_namespace_terminating) {
            // The namespace is terminating, so the owner is about to be deleted too.
            return Ok(());
        }
        let failure = Failure::new("FailedCreate", &error);
        // A taken name usually means an earlier write that the cache does not show yet.
        if !error.api().is_some_and(errors::is_already_exists) {
            let message = format!("Error creating: {}", failure.message);
            self.recorder
                .event(about, EventType::Warning, "FailedCreate", message);
        }
        Err((failure, error))
    }

    /// Deletes `surplus` concurrently. A pod that is already gone is not an error.
    pub(crate) async fn delete(
        &self,
        about: &ObjectReference,
        surplus: Vec<Arc<Pod>>,
    ) -> Result<(), (Failure, Error)> {
        self.delete_within(about, surplus, None).await
    }

    /// The same with a grace period in seconds that replaces a pod's own.
    pub(crate) async fn delete_within(
        &self,
        about: &ObjectReference,
        surplus: Vec<Arc<Pod>>,
        grace: Option<u32>,
    ) -> Result<(), (Failure, Error)> {
        let namespace = about.namespace.as_deref().unwrap_or_default();
        let api: Api<Pod> = Api::namespaced(self.client.clone(), namespace);
        let api = &api;
        let outcome = writes::all(surplus, |pod| async move {
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            let uid = pod.metadata.uid.clone().unwrap_or_default();
            // Record it before the request, because the watch event may arrive before the response.
            self.doomed.lock().insert(uid.clone());
            let preconditions = Preconditions {
                uid: Some(uid.clone()),
                resource_version: None,
            };
            let mut params = DeleteParams::default().preconditions(preconditions);
            params.grace_period_seconds = grace;
            match api.delete(name, &params).await {
                Ok(_) => {
                    let message = messages::deleted(about, name);
                    self.recorder
                        .event(about, EventType::Normal, "SuccessfulDelete", message);
                    self.settled(&pod, &uid);
                    Ok(())
                }
                Err(error) if errors::is_not_found(&error) => {
                    self.settled(&pod, &uid);
                    Ok(())
                }
                // The pod was replaced, which the cache will show, or it was updated concurrently
                // and still exists.
                Err(error) if errors::is_conflict(&error) => {
                    self.doomed.lock().remove(&uid);
                    Err(error).attempting(|| format!("delete pod {namespace}/{name}"))
                }
                Err(error) => {
                    self.doomed.lock().remove(&uid);
                    if errors::outcome_unknown(&error) {
                        let owner = about.name.as_deref().unwrap_or_default();
                        self.unsure.lock().insert(ObjectKey::new(namespace, owner));
                    }
                    let message = format!("Error deleting: {}", explain(&error));
                    self.recorder
                        .event(about, EventType::Warning, "FailedDelete", message);
                    Err(error).attempting(|| format!("delete pod {namespace}/{name}"))
                }
            }
        })
        .await;
        match outcome.failed.into_iter().next() {
            Some(error) => Err((Failure::new("FailedDelete", &error), error)),
            None => Ok(()),
        }
    }

    /// Removes a pod from `doomed` if the cache already shows its deletion. In that case the event
    /// came before the response and will not come again.
    fn settled(&self, pod: &Pod, uid: &str) {
        let cached = self.cache.get_key(&ObjectKey::of(&pod.metadata));
        if cached.is_none_or(|now| {
            now.metadata.uid.as_deref() != Some(uid) || pods::is_terminating(&now)
        }) {
            self.doomed.lock().remove(uid);
        }
    }
}
