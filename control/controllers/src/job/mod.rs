//! The Job controller: runs pods to completion.

mod accounting;
mod backoff;
mod indexes;
mod orphans;
mod plan;
#[cfg(test)]
mod plan_tests;
mod pod;
mod policy;
#[cfg(test)]
mod simulation;
mod template;
#[cfg(test)]
mod testing;
mod wanted;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use ahash::RandomState;
use euston_api::selector::LabelSelector;
use euston_client::{
    Api, EventRecorder, EventType, Next, ObjectKey, WorkQueue, WriteFence, errors, reference,
};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1 as meta;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use crate::Shared;
use crate::claim::{claims, concerned, newest_owned, settle};
use crate::error::{Attempt, Error, explain, unless_gone};
use crate::informers::{BY_CONTROLLER, orphans_of};
use crate::podcontrol::{OwnersAtLimit, post};
use crate::pods;
use crate::replicaset::{SETTLE, is_swarm_change};
use crate::run::{Reconcile, run_controller};
use crate::writes;
use backoff::Backoff;
use plan::{Plan, plan};

pub(crate) use wanted::{finished, held};

/// Jobs reconciled at once.
const WORKERS: usize = 8;

/// After a leader change, the previous leader has 5 s to finish its writes. During this longer
/// period the caches are confirmed with the API before pods are created or counted, because neither
/// can be undone.
const IN_DOUBT: Duration = Duration::from_secs(10);

/// The retry delay after a stale copy was detected. The watch event usually arrives sooner.
const OUTDATED_RETRY: Duration = Duration::from_millis(50);

static NO_SELECTOR: meta::LabelSelector = meta::LabelSelector {
    match_expressions: None,
    match_labels: None,
};

fn selector(job: &Job) -> &meta::LabelSelector {
    let selector = job.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.unwrap_or(&NO_SELECTOR)
}

struct Controller {
    shared: Arc<Shared>,
    recorder: EventRecorder,
    started: Instant,
    /// Waits for the cache to show created and deleted pods.
    pods_written: WriteFence<ObjectKey>,
    /// Waits for the cache to show written statuses, whose counters the next plan builds on.
    status_written: WriteFence<ObjectKey>,
    /// Consecutive pod failures, kept here because the pods may be deleted. The UID makes a new Job
    /// of the same name start from zero. Bounded by the number of unfinished Jobs.
    failures: Mutex<HashMap<ObjectKey, (Option<String>, Backoff), RandomState>>,
    /// Jobs with a pod creation whose outcome is unknown. They are checked against the API once.
    /// Bounded by the number of unfinished Jobs.
    unsure: Mutex<HashSet<ObjectKey, RandomState>>,
    crowded: OwnersAtLimit,
}

pub(crate) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    shared.informers.jobs.on_change({
        let queue = queue.clone();
        move |delta| {
            if let Some(job) = delta.latest() {
                queue.add(ObjectKey::of(&job.metadata));
            }
        }
    });
    shared.informers.pods.on_change({
        let queue = queue.clone();
        let jobs = shared.informers.jobs.clone();
        move |delta| {
            for key in concerned(delta, |namespace| jobs.list_namespace(namespace), selector) {
                if is_swarm_change(delta) {
                    queue.add_after(key, SETTLE);
                } else {
                    queue.add(key);
                }
            }
        }
    });
    let controller = Controller {
        recorder: EventRecorder::new(shared.client.clone(), "job-controller", None),
        started: Instant::now(),
        pods_written: WriteFence::default(),
        status_written: WriteFence::default(),
        failures: Mutex::default(),
        unsure: Mutex::default(),
        crowded: OwnersAtLimit::default(),
        shared: shared.clone(),
    };
    tokio::join!(
        run_controller("job", queue, WORKERS, &shared, controller),
        orphans::run(shared.clone()),
    );
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let informers = &self.shared.informers;
        let Some(job) = informers.jobs.get_key(key) else {
            self.forget(key);
            return Ok(Next::Done);
        };
        if let Some(end) = finished(&job) {
            self.forget(key);
            let ended = end.last_transition_time.as_ref().map(|time| time.0);
            return self.expire(&job, key, ended).await;
        }
        if wanted::is_managed_elsewhere(&job) {
            return Ok(Next::Done);
        }
        if self.unsure.lock().contains(key) {
            let uid = job.metadata.uid.as_deref().unwrap_or_default();
            let newest = newest_owned::<Pod>(&self.shared.client, key, uid, selector(&job)).await?;
            if let Some(newest) = newest {
                self.pods_written.wrote(key.clone(), &newest);
            }
            self.unsure.lock().remove(key);
        }
        let behind = self
            .status_written
            .behind(key, informers.jobs.revision())
            .or_else(|| self.pods_written.behind(key, informers.pods.revision()));
        if let Some(wait) = behind {
            // The next event requeues the Job. The delay is a fallback in case none arrives.
            return Ok(Next::After(wait));
        }
        let selector =
            LabelSelector::from_api(Some(selector(&job))).map_err(|source| Error::Selector {
                object: format!("Job {key}"),
                source,
            })?;
        let owned = self.owned(&job, &selector).await?;
        let known = self.known_failures(&job, key);
        let mut plan = plan(&job, &owned, known, self.shared.clock.now());
        if self.started.elapsed() < IN_DOUBT && !self.is_current(&job, &plan).await? {
            return Ok(Next::After(OUTDATED_RETRY));
        }
        // Jobs have no condition for this, so only the event reports it.
        let _ = self
            .crowded
            .note(key, &reference(&*job), &self.recorder, plan.is_crowded);
        let acted = self.act(&job, key, &mut plan).await;
        self.write_status(&job, key, &plan).await?;
        self.let_go(&job, std::mem::take(&mut plan.let_go)).await?;
        acted?;
        Ok(plan.next.map_or(Next::Done, Next::After))
    }
}

impl Controller {
    fn forget(&self, key: &ObjectKey) {
        self.pods_written.forget(key);
        self.status_written.forget(key);
        self.failures.lock().remove(key);
        self.unsure.lock().remove(key);
        self.crowded.forget(key);
    }

    /// The consecutive failures recorded by the last plan, if it was for the same Job UID.
    fn known_failures(&self, job: &Job, key: &ObjectKey) -> Option<Backoff> {
        let failures = self.failures.lock();
        let (uid, backoff) = failures.get(key)?;
        (*uid == job.metadata.uid).then_some(*backoff)
    }

    fn jobs(&self, job: &Job) -> Api<Job> {
        let namespace = job.metadata.namespace.as_deref().unwrap_or_default();
        Api::namespaced(self.shared.client.clone(), namespace)
    }

    fn pods(&self, job: &Job) -> Api<Pod> {
        let namespace = job.metadata.namespace.as_deref().unwrap_or_default();
        Api::namespaced(self.shared.client.clone(), namespace)
    }

    async fn owned(&self, job: &Job, selector: &LabelSelector) -> Result<Vec<Arc<Pod>>, Error> {
        let pods = &self.shared.informers.pods;
        let (uid, namespace) = (
            job.metadata.uid.as_deref(),
            job.metadata.namespace.as_deref(),
        );
        let mut candidates = pods.by_index(BY_CONTROLLER, uid.unwrap_or_default());
        candidates.extend(pods.by_index(BY_CONTROLLER, &orphans_of(namespace.unwrap_or_default())));
        let mut claims = claims(&job.metadata, selector, candidates);
        claims.finalizer = Some(pod::TRACKING);
        settle(&self.shared.client, job, claims).await
    }

    /// Whether the objects that `plan` was based on are still current in the API.
    async fn is_current(&self, job: &Job, plan: &Plan) -> Result<bool, Error> {
        if plan.create.is_empty() && plan.let_go.is_empty() {
            return Ok(true);
        }
        let name = job.metadata.name.as_deref().unwrap_or_default();
        let attempt = || format!("read Job {name} and its pods again");
        let live = self
            .jobs(job)
            .get_metadata_opt(name)
            .await
            .attempting(attempt)?;
        if live.is_none_or(|live| live.metadata.resource_version != job.metadata.resource_version) {
            return Ok(false);
        }
        let api = self.pods(job);
        let looks = writes::all(plan.let_go.iter().cloned(), |pod| {
            let api = &api;
            async move {
                let name = pod.metadata.name.as_deref().unwrap_or_default();
                let live = api.get_metadata_opt(name).await?;
                let version = live.and_then(|live| live.metadata.resource_version);
                Ok::<bool, kube::Error>(version == pod.metadata.resource_version)
            }
        })
        .await;
        match looks.failed.into_iter().next() {
            Some(error) => Err(error).attempting(attempt),
            None => Ok(looks.done.into_iter().all(|same| same)),
        }
    }

    /// Creates and deletes pods, and adjusts the status to the writes that succeeded.
    async fn act(&self, job: &Job, key: &ObjectKey, plan: &mut Plan) -> Result<(), Error> {
        let created = self.create(job, key, &plan.create).await;
        let discarded = self
            .delete(job, key, std::mem::take(&mut plan.discard), true)
            .await;
        let stopped = self
            .delete(job, key, std::mem::take(&mut plan.stop), false)
            .await;
        let (gone, ready) = (
            discarded.gone + stopped.gone,
            discarded.ready + stopped.ready,
        );
        let status = &mut plan.status;
        let active = status.active.unwrap_or_default() + created.0 - gone;
        status.active = Some(active).filter(|&active| active > 0);
        status.ready = status.ready.map(|before| (before - ready).max(0));
        status.terminating = status.terminating.map(|before| before.saturating_add(gone));
        let failures = created
            .1
            .into_iter()
            .chain(discarded.failure)
            .chain(stopped.failure);
        failures.into_iter().next().map_or(Ok(()), Err)
    }

    /// How many were created, and the first failure.
    async fn create(
        &self,
        job: &Job,
        key: &ObjectKey,
        births: &[plan::PodToCreate],
    ) -> (i32, Option<Error>) {
        if births.is_empty() {
            return (0, None);
        }
        let about = reference(job);
        let outcome = writes::slow_start(births.len(), |place| async move {
            let body = template::encode(job, &births[place])?;
            post(&self.shared.client, &key.namespace, &body).await
        })
        .await;
        for created in &outcome.done {
            self.pods_written.wrote(key.clone(), created);
            let name = created.name.as_deref().unwrap_or_default();
            let message = format!("Created pod: {name}");
            self.recorder
                .event(&about, EventType::Normal, "SuccessfulCreate", message);
        }
        let answers = outcome.failed.iter().filter_map(Error::api);
        if answers.into_iter().any(errors::outcome_unknown) {
            self.unsure.lock().insert(key.clone());
        }
        let done = i32::try_from(outcome.done.len()).unwrap_or(i32::MAX);
        let failure = outcome.failed.into_iter().next();
        // The namespace is terminating, so this Job is about to be deleted too.
        let failure = failure.filter(|e| !e.api().is_some_and(errors::is_namespace_terminating));
        if let Some(error) = &failure {
            let why = error.api().map_or_else(|| error.to_string(), explain);
            let message = format!("Error creating: {why}");
            self.recorder
                .event(&about, EventType::Warning, "FailedCreate", message);
        }
        (done, failure)
    }

    /// Deletes running pods. Those that are `uncounted` lose the finalizer first, so that they are never
    /// taken for failures.
    async fn delete(
        &self,
        job: &Job,
        key: &ObjectKey,
        doomed: Vec<Arc<Pod>>,
        uncounted: bool,
    ) -> Deleted {
        let mut deleted = Deleted::default();
        let (api, about) = (&self.pods(job), &reference(job));
        let outcome = writes::all(doomed, |pod| async move {
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            let attempt = || format!("delete pod {name} of Job {key}");
            if uncounted && pod::is_tracked(&pod) {
                // If the pod changed, it may have finished, and must then be counted.
                let version = pod.metadata.resource_version.as_deref();
                let Some(patched) = let_go(api, &pod, version).await.attempting(attempt)? else {
                    return Err(Error::NotYet(format!(
                        "pod {name} of Job {key} has changed"
                    )));
                };
                self.pods_written.wrote(key.clone(), &patched);
            }
            let preconditions = Preconditions {
                uid: pod.metadata.uid.clone(),
                resource_version: None,
            };
            let params = DeleteParams::default().preconditions(preconditions);
            if let Some(done) = unless_gone(api.delete(name, &params).await).attempting(attempt)? {
                if let Some(going) = done {
                    self.pods_written.wrote(key.clone(), &going.metadata);
                }
                let message = format!("Deleted pod: {name}");
                self.recorder
                    .event(about, EventType::Normal, "SuccessfulDelete", message);
            }
            Ok(pods::is_ready(&pod))
        })
        .await;
        deleted.gone = i32::try_from(outcome.done.len()).unwrap_or(i32::MAX);
        let ready = outcome.done.into_iter().filter(|&ready| ready).count();
        deleted.ready = i32::try_from(ready).unwrap_or(i32::MAX);
        deleted.failure = outcome.failed.into_iter().next();
        if let Some(error) = deleted.failure.as_ref().and_then(Error::api) {
            let message = format!("Error deleting: {}", explain(error));
            self.recorder
                .event(about, EventType::Warning, "FailedDelete", message);
        }
        deleted
    }

    /// Stores the plan's status, with the precondition that the Job is still as it was read.
    async fn write_status(&self, job: &Job, key: &ObjectKey, plan: &Plan) -> Result<(), Error> {
        if job.status.as_ref() != Some(&plan.status) {
            let mut wanted = job.clone();
            wanted.status = Some(plan.status.clone());
            let written = self
                .jobs(job)
                .replace_status(&key.name, &PostParams::default(), &wanted)
                .await
                .attempting(|| format!("update the status of Job {key}"))?;
            self.status_written.wrote(key.clone(), &written.metadata);
        }
        let mut failures = self.failures.lock();
        failures.insert(key.clone(), (job.metadata.uid.clone(), plan.backoff));
        drop(failures);
        for (type_, reason, message) in &plan.news {
            self.recorder
                .event(&reference(job), *type_, reason, message.as_str());
        }
        Ok(())
    }

    /// Takes the finalizer off pods that the status accounts for.
    async fn let_go(&self, job: &Job, counted: Vec<Arc<Pod>>) -> Result<(), Error> {
        let api = &self.pods(job);
        let outcome = writes::all(counted, |pod| async move {
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            let gone = let_go(api, &pod, None).await;
            gone.attempting(|| format!("remove the finalizer of the counted pod {name}"))
        })
        .await;
        outcome.failed.into_iter().next().map_or(Ok(()), Err)
    }

    /// Deletes a finished Job, with its pods, when `ttlSecondsAfterFinished` have passed.
    async fn expire(
        &self,
        job: &Job,
        key: &ObjectKey,
        ended: Option<Timestamp>,
    ) -> Result<Next, Error> {
        let ttl = job
            .spec
            .as_ref()
            .and_then(|spec| spec.ttl_seconds_after_finished);
        let (Some(ttl), Some(ended), None) = (ttl, ended, &job.metadata.deletion_timestamp) else {
            return Ok(Next::Done);
        };
        let age = crate::clock::age(ended, self.shared.clock.now());
        let left = i64::from(ttl) - age.as_secs().cast_signed();
        if let Ok(left @ 1..) = u64::try_from(left) {
            return Ok(Next::After(Duration::from_secs(left)));
        }
        let preconditions = Preconditions {
            uid: job.metadata.uid.clone(),
            // The TTL may have been extended since the Job was read.
            resource_version: job.metadata.resource_version.clone(),
        };
        let params = DeleteParams::foreground().preconditions(preconditions);
        match self.jobs(job).delete(&key.name, &params).await {
            Err(error) if !errors::is_not_found(&error) => {
                Err(error).attempting(|| format!("delete Job {key}, which ended {ttl} s ago"))
            }
            _ => Ok(Next::Done),
        }
    }
}

/// The result of deleting pods.
#[derive(Default)]
struct Deleted {
    gone: i32,
    ready: i32,
    failure: Option<Error>,
}

/// Takes the tracking finalizer off a pod; `None` if the pod is gone, or no longer at `version`.
async fn let_go(
    api: &Api<Pod>,
    pod: &Pod,
    version: Option<&str>,
) -> Result<Option<meta::ObjectMeta>, kube::Error> {
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let mut patch = json!({ "metadata": {
        "uid": pod.metadata.uid, "$deleteFromPrimitiveList/finalizers": [pod::TRACKING],
    } });
    if let Some(version) = version {
        patch["metadata"]["resourceVersion"] = version.into();
    }
    let patched = api
        .patch_metadata(name, &PatchParams::default(), &Patch::Strategic(patch))
        .await;
    Ok(unless_gone(patched)?.map(|pod| pod.metadata))
}
