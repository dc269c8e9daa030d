//! The StatefulSet controller: runs replicas with stable names and their own volumes.

mod claims;
mod identity;
mod name_reuse;
mod plan;

#[cfg(test)]
mod plan_tests;
#[cfg(test)]
mod testing;

use std::sync::Arc;
use std::time::Duration;

use euston_api::selector::LabelSelector;
use euston_client::{Api, EventRecorder, EventType, Next, ObjectKey, WorkQueue, errors, reference};
use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet, StatefulSetStatus};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Patch, PatchParams, PostParams};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use crate::Shared;
use crate::claim::{claims, concerned_by, selects, settle};
use crate::error::{Attempt, Error, explain, unless_gone};
use crate::failed_pods::FailedPodBackoff;
use crate::history::{self, History, surplus, template_of};
use crate::informers::{BY_CONTROLLER, orphans_of};
use crate::podcontrol::{self, PodControl};
use crate::pods;
use crate::run::{Reconcile, run_controller};
use crate::statuses::{leave_out_zeros, write_status};
use name_reuse::NameReuse;
use plan::View;

/// StatefulSets reconciled at once.
const WORKERS: usize = 8;

/// The default revision history limit. The API server normally sets it.
const HISTORY: i32 = 10;

/// The retry delay while a claim is being deleted, in case no event arrives.
const CLAIM_RETRY: Duration = Duration::from_secs(5);

struct Controller {
    shared: Arc<Shared>,
    recorder: EventRecorder,
    pods: PodControl,
    history: History,
    /// Back-off for terminated replicas, so that one that always fails causes no hot loop.
    setbacks: FailedPodBackoff,
    name_reuse: Arc<Mutex<NameReuse>>,
}

pub(crate) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    let recorder = EventRecorder::new(shared.client.clone(), "statefulset-controller", None);
    let pods = PodControl::new(&shared, recorder.clone());
    shared.informers.stateful_sets.on_change({
        let queue = queue.clone();
        move |delta| {
            if let Some(set) = delta.latest() {
                queue.add(ObjectKey::of(&set.metadata));
            }
        }
    });
    let name_reuse = Arc::new(Mutex::new(NameReuse::default()));
    shared.informers.pods.on_change({
        let (queue, name_reuse) = (queue.clone(), name_reuse.clone());
        let sets = shared.informers.stateful_sets.clone();
        move |delta| {
            let [old, new] = [delta.old, delta.new].map(|pod| pod.map(|pod| &**pod));
            name_reuse.lock().observe(old, new, Instant::now());
            let candidates = |namespace: &str| sets.list_namespace(namespace);
            let would_take = |set: &StatefulSet, pod: &_| {
                selects(&set.spec.selector, pod) && ordinal_of(set, pod).is_some()
            };
            for key in concerned_by(delta, candidates, would_take) {
                queue.add(key);
            }
        }
    });
    shared.informers.volume_claims.on_change({
        let queue = queue.clone();
        let sets = shared.informers.stateful_sets.clone();
        move |delta| {
            // A replica may be waiting for the deletion of its old claim.
            let (Some(claim), None) = (delta.old, delta.new) else {
                return;
            };
            let namespace = claim.metadata.namespace.as_deref().unwrap_or_default();
            let name = claim.metadata.name.as_deref().unwrap_or_default();
            for set in sets.list_namespace(namespace) {
                if claims::is_of(&set, name) {
                    queue.add(ObjectKey::of(&set.metadata));
                }
            }
        }
    });
    history::miss::<StatefulSet>(&shared, &queue);
    let controller = Controller {
        recorder,
        pods,
        history: History::new(&shared),
        setbacks: FailedPodBackoff::default(),
        name_reuse,
        shared: shared.clone(),
    };
    run_controller("statefulset", queue, WORKERS, &shared, controller).await;
}

fn ordinal_of(set: &StatefulSet, pod: &ObjectMeta) -> Option<i32> {
    identity::ordinal(set, pod.name.as_deref().unwrap_or_default())
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let Some(set) = self.shared.informers.stateful_sets.get_key(key) else {
            self.pods.forget(key);
            self.history.forget(key);
            self.setbacks.forget(key);
            return Ok(Next::Done);
        };
        let selector = LabelSelector::from_api(Some(&set.spec.selector)).map_err(|source| {
            Error::Selector {
                object: format!("StatefulSet {key}"),
                source,
            }
        })?;
        let uid = set.metadata.uid.as_deref().unwrap_or_default();
        let behind = self.pods.behind(key, uid, &set.spec.selector).await?;
        if let Some(wait) = behind.or_else(|| self.history.behind(key)) {
            return Ok(Next::After(wait));
        }
        if set.metadata.deletion_timestamp.is_some() {
            return Ok(Next::Done);
        }
        let owned = self.owned(&set, &selector).await?;
        let known = self.history.owned(&*set, &selector).await?;
        let update = self.history.newest(key, &*set, &known).await?;
        let update_name = name_of(&update.metadata);
        let noted = set
            .status
            .as_ref()
            .and_then(|s| s.current_revision.as_deref());
        // If the current revision was deleted, use the update revision.
        let current = known
            .iter()
            .find(|revision| revision.metadata.name.as_deref() == noted)
            .map_or(&update, |revision| &**revision);
        let view = View {
            set: &set,
            pods: &owned,
            is_doomed: &|pod| self.pods.is_doomed(pod),
            current: name_of(&current.metadata),
            update: update_name,
            now: self.shared.clock.now(),
        };
        let plan = plan::plan(&view);
        let done = self.carry_out(key, &view, plan, current, &update).await;
        let collisions = set.status.as_ref().and_then(|s| s.collision_count);
        // The status reflects these writes as far as their result is known.
        let (status, settles) = plan::status(&view, collisions);
        self.write_status(&set, status).await?;
        let waits = done?;
        let is_live = |revision: &ControllerRevision| {
            let name = name_of(&revision.metadata);
            [view.current, view.update].contains(&name)
                || owned
                    .iter()
                    .any(|pod| identity::revision(pod) == Some(name))
        };
        let limit = set.spec.revision_history_limit.unwrap_or(HISTORY);
        self.history
            .drop_old(surplus(&known, is_live, limit))
            .await?;
        let next = waits.into_iter().chain(settles).min();
        Ok(next.map_or(Next::Done, Next::After))
    }
}

fn name_of(meta: &ObjectMeta) -> &str {
    meta.name.as_deref().unwrap_or_default()
}

impl Controller {
    async fn owned(
        &self,
        set: &StatefulSet,
        selector: &LabelSelector,
    ) -> Result<Vec<Arc<Pod>>, Error> {
        let informer = &self.shared.informers.pods;
        let uid = set.metadata.uid.as_deref().unwrap_or_default();
        let namespace = set.metadata.namespace.as_deref().unwrap_or_default();
        let mut candidates = informer.by_index(BY_CONTROLLER, uid);
        candidates.extend(informer.by_index(BY_CONTROLLER, &orphans_of(namespace)));
        // A pod without an ordinal is not a replica, whatever its labels.
        candidates.retain(|pod| ordinal_of(set, &pod.metadata).is_some());
        let claims = claims(&set.metadata, selector, candidates);
        settle(&self.shared.client, set, claims).await
    }

    /// Applies a plan. Returns the delay after which postponed writes should be retried.
    async fn carry_out(
        &self,
        key: &ObjectKey,
        view: &View<'_>,
        plan: plan::Plan,
        current: &ControllerRevision,
        update: &ControllerRevision,
    ) -> Result<Option<Duration>, Error> {
        let set = view.set;
        for pod in view.pods {
            self.keep_identity(set, pod).await?;
        }
        let mut waits = Vec::new();
        let mut ready = Vec::new();
        for ordinal in plan.create {
            let name = ObjectKey::new(&key.namespace, &identity::pod_name(set, ordinal));
            let delay = self.name_reuse.lock().delay(&name, Instant::now());
            if let Some(delay) = delay {
                waits.push(delay);
            } else if self.claims_are_there(set, ordinal).await? {
                ready.push(ordinal);
            } else {
                waits.push(CLAIM_RETRY);
            }
        }
        let mut bodies = Vec::with_capacity(ready.len());
        for ordinal in ready {
            let revision = if plan::is_held_back(view, ordinal) {
                current
            } else {
                update
            };
            // If the revision is unreadable, use the set's template instead of creating no pod.
            let template = template_of(revision).unwrap_or_else(|| set.spec.template.clone());
            let pod = identity::pod(set, ordinal, name_of(&revision.metadata), template);
            bodies.push(podcontrol::encode(&pod)?);
        }
        let about = reference(set);
        // This controller sets no conditions, so only the event reports it.
        let _ = self.pods.note_crowd(key, &about, plan.is_crowded);
        let created = self
            .pods
            .create(key, &about, bodies.len(), |i| bodies[i].clone())
            .await;
        let mut delete = Vec::with_capacity(plan.delete.len());
        for pod in plan.delete {
            let name = name_of(&pod.metadata);
            let delay = if pods::is_finished(&pod) {
                self.setbacks.note(key, name, &pod, view.now)
            } else {
                None
            };
            match delay {
                Some(delay) => waits.push(delay),
                None => delete.push(pod),
            }
        }
        let deleted = self.pods.delete(&about, delete).await;
        created.and(deleted).map_err(|(_, error)| error)?;
        Ok(waits.into_iter().min())
    }

    /// Gives a replica the labels that it lacks, and its claims the owners that they should have.
    async fn keep_identity(&self, set: &StatefulSet, pod: &Pod) -> Result<(), Error> {
        let Some(ordinal) = ordinal_of(set, &pod.metadata) else {
            return Ok(());
        };
        let namespace = set.metadata.namespace.as_deref().unwrap_or_default();
        let name = name_of(&pod.metadata);
        let missing = identity::missing_labels(set, ordinal, pod);
        if !missing.is_empty() && !pods::is_terminating(pod) {
            let api: Api<Pod> = Api::namespaced(self.shared.client.clone(), namespace);
            let patch = json!({"metadata": {"uid": pod.metadata.uid, "labels": missing}});
            unless_gone(
                api.patch(name, &PatchParams::default(), &Patch::Merge(patch))
                    .await,
            )
            .attempting(|| format!("label pod {namespace}/{name}"))?;
        }
        let informer = &self.shared.informers.volume_claims;
        let api: Api<PersistentVolumeClaim> =
            Api::namespaced(self.shared.client.clone(), namespace);
        for template in set.spec.volume_claim_templates.iter().flatten() {
            let claim_name = claims::name(template, name);
            let Some(claim) = informer.get(namespace, &claim_name) else {
                if pods::phase(pod) == "Pending" && !pods::is_terminating(pod) {
                    // The claim was deleted, and the pod cannot start without it.
                    self.create_claims(set, ordinal).await?;
                }
                continue;
            };
            let Some(owners) = claims::owners_of(set, ordinal, &claim, Some(pod)) else {
                continue;
            };
            let patch = json!({"metadata": {
                "uid": claim.metadata.uid,
                "resourceVersion": claim.metadata.resource_version,
                "ownerReferences": owners,
            }});
            let patched = api
                .patch(&claim_name, &PatchParams::default(), &Patch::Merge(patch))
                .await;
            match patched {
                Err(error) if errors::is_not_found(&error) => {}
                patched => drop(patched.attempting(|| {
                    format!("set the owner of PersistentVolumeClaim {namespace}/{claim_name}")
                })?),
            }
        }
        Ok(())
    }

    /// Creates the claims of a new replica. Returns `false` while a claim of an earlier replica
    /// awaits deletion.
    async fn claims_are_there(&self, set: &StatefulSet, ordinal: i32) -> Result<bool, Error> {
        let namespace = set.metadata.namespace.as_deref().unwrap_or_default();
        let pod_name = identity::pod_name(set, ordinal);
        let api: Api<PersistentVolumeClaim> =
            Api::namespaced(self.shared.client.clone(), namespace);
        for template in set.spec.volume_claim_templates.iter().flatten() {
            let name = claims::name(template, &pod_name);
            // Bypass the cache. The claim may be about to be deleted with an earlier replica, and a
            // stale copy would give the new replica a volume that it then loses.
            let there = if claims::are_given_up(set) {
                api.get_opt(&name)
                    .await
                    .attempting(|| format!("read PersistentVolumeClaim {namespace}/{name}"))?
            } else {
                let cached = self.shared.informers.volume_claims.get(namespace, &name);
                cached.map(|claim| (*claim).clone())
            };
            if there.is_some_and(|claim| claims::is_going(&claim, &pod_name)) {
                return Ok(false);
            }
        }
        self.create_claims(set, ordinal).await?;
        Ok(true)
    }

    async fn create_claims(&self, set: &StatefulSet, ordinal: i32) -> Result<(), Error> {
        let namespace = set.metadata.namespace.as_deref().unwrap_or_default();
        let api: Api<PersistentVolumeClaim> =
            Api::namespaced(self.shared.client.clone(), namespace);
        for claim in claims::wanted(set, ordinal) {
            let name = name_of(&claim.metadata);
            let informer = &self.shared.informers.volume_claims;
            if informer.get(namespace, name).is_some() {
                continue;
            }
            let pod_name = identity::pod_name(set, ordinal);
            match api.create(&PostParams::default(), &claim).await {
                Ok(_) => self.recorder.event(
                    &reference(set),
                    EventType::Normal,
                    "SuccessfulCreate",
                    format!(
                        "create Claim {name} Pod {pod_name} in StatefulSet {} success",
                        name_of(&set.metadata)
                    ),
                ),
                Err(error) if errors::is_already_exists(&error) => {}
                Err(error) => {
                    let why = explain(&error);
                    self.recorder.event(
                        &reference(set),
                        EventType::Warning,
                        "FailedCreate",
                        format!(
                            "create Claim {name} for Pod {pod_name} in StatefulSet {} failed error: {why}",
                            name_of(&set.metadata)
                        ),
                    );
                    return Err(error)
                        .attempting(|| format!("create PersistentVolumeClaim {namespace}/{name}"));
                }
            }
        }
        Ok(())
    }

    async fn write_status(
        &self,
        set: &StatefulSet,
        mut status: StatefulSetStatus,
    ) -> Result<(), Error> {
        let old = set.status.as_ref();
        if old.is_some_and(|old| plan::same_status(old, &status)) {
            return Ok(());
        }
        leave_out_zeros([
            &mut status.ready_replicas,
            &mut status.current_replicas,
            &mut status.updated_replicas,
        ]);
        let wanted = StatefulSet {
            status: Some(status),
            ..set.clone()
        };
        write_status(&self.shared.client, &wanted).await?;
        Ok(())
    }
}
