//! Creating and deleting the pods of an owner, whatever its kind, without being misled by a cache
//! that does not show one's own last writes yet.

mod room;
mod template;
mod words;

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

pub(crate) use room::{Crowded, is_crowded, room};
pub(crate) use template::{encode, pod, post};

/// Pods created or deleted in one reconcile; the next one goes on. Keeps one huge owner from holding
/// a worker for long.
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
    /// Pods created, until the cache has them.
    fence: WriteFence<ObjectKey>,
    /// Uids of pods whose deletion was asked for and that the cache still shows alive. Bounded by
    /// deletions in flight: the pod's next event takes its uid out.
    doomed: Uids,
    /// Owners with a write whose outcome is unknown: they look at the API itself once.
    /// Bounded by the number of owners.
    unsure: Mutex<HashSet<ObjectKey, RandomState>>,
    crowded: Crowded,
}

impl PodControl {
    /// Follows the pods' changes from now on. Make it before the controller's own handler is added
    /// to the pods' informer: so a key that an event puts into the queue finds that event seen here.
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
            crowded: Crowded::default(),
        }
    }

    /// Drops what is known about an owner that no longer exists.
    pub(crate) fn forget(&self, key: &ObjectKey) {
        self.fence.forget(key);
        self.unsure.lock().remove(key);
        self.crowded.forget(key);
    }

    /// Tells the owner `about` when it lacks pods that there is no room for, and returns what is to stand in its status.
    pub(crate) fn note_crowd(
        &self,
        key: &ObjectKey,
        about: &ObjectReference,
        is_crowded: bool,
    ) -> Option<Failure> {
        self.crowded.note(key, about, &self.recorder, is_crowded)
    }

    /// `None` if the cache has all pods that were created for the owner; otherwise how long to wait
    /// for them at most. The pods' next events end the wait.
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

    /// After a write whose outcome is unknown, or that the cache does not show for long: reads from the API which pods
    /// exist, so that the fence waits for every one of them, and for none that has gone again.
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

    /// Whether the pod's deletion was asked for and the cache does not show it yet.
    pub(crate) fn is_doomed(&self, pod: &Pod) -> bool {
        let doomed = self.doomed.lock();
        !doomed.is_empty()
            && pod
                .metadata
                .uid
                .as_ref()
                .is_some_and(|uid| doomed.contains(uid))
    }

    /// Leaves out the pods whose deletion is under way.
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

    /// Creates `count` pods for the owner `about`, the first alone and then ever more at once;
    /// `body` gives the encoded pod for each. Nothing more is started after a failure.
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
            let message = words::created(about, name);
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
            // Everything here is about to go, the owner included.
            return Ok(());
        }
        let failure = Failure::new("FailedCreate", &error);
        // A name that is taken is mostly one's own write that the cache does not show yet.
        if !error.api().is_some_and(errors::is_already_exists) {
            let message = format!("Error creating: {}", failure.message);
            self.recorder
                .event(about, EventType::Warning, "FailedCreate", message);
        }
        Err((failure, error))
    }

    /// Deletes `surplus`, many at once. A pod that is gone already, or that was replaced by another
    /// of its name, is no failure.
    pub(crate) async fn delete(
        &self,
        about: &ObjectReference,
        surplus: Vec<Arc<Pod>>,
    ) -> Result<(), (Failure, Error)> {
        let namespace = about.namespace.as_deref().unwrap_or_default();
        let api: Api<Pod> = Api::namespaced(self.client.clone(), namespace);
        let api = &api;
        let outcome = writes::all(surplus, |pod| async move {
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            let uid = pod.metadata.uid.clone().unwrap_or_default();
            // Before the request: the watch may be quicker than the answer.
            self.doomed.lock().insert(uid.clone());
            let preconditions = Preconditions {
                uid: Some(uid.clone()),
                resource_version: None,
            };
            match api
                .delete(name, &DeleteParams::default().preconditions(preconditions))
                .await
            {
                Ok(_) => {
                    let message = words::deleted(about, name);
                    self.recorder
                        .event(about, EventType::Normal, "SuccessfulDelete", message);
                    self.settled(&pod, &uid);
                    Ok(())
                }
                Err(error) if errors::is_not_found(&error) => {
                    self.settled(&pod, &uid);
                    Ok(())
                }
                // Another pod has its name by now, which the cache will show, or somebody wrote to it at that moment: then
                // it is still there.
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

    /// Forgets a doomed pod that the cache already knows to be gone or going: its event came before
    /// the answer and will not come again.
    fn settled(&self, pod: &Pod, uid: &str) {
        let cached = self.cache.get_key(&ObjectKey::of(&pod.metadata));
        if cached.is_none_or(|now| {
            now.metadata.uid.as_deref() != Some(uid) || pods::is_terminating(&now)
        }) {
            self.doomed.lock().remove(uid);
        }
    }
}
