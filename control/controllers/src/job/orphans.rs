//! Removes the tracking finalizer from pods whose Job was deleted or released them. Nothing else
//! would remove it.

use std::sync::Arc;

use euston_api::owners;
use euston_api::selector::LabelSelector;
use euston_client::{Api, Next, ObjectKey, WorkQueue};
use k8s_openapi::Resource as _;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use super::{finished, let_go, pod, selector};
use crate::Shared;
use crate::error::{Attempt, Error};
use crate::informers::BY_CONTROLLER;
use crate::run::{Reconcile, run_controller};

const WORKERS: usize = 4;

struct Orphans {
    shared: Arc<Shared>,
}

pub(super) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    shared.informers.jobs.on_change({
        let queue = queue.clone();
        let pods = shared.informers.pods.clone();
        move |delta| {
            let over = delta.new.is_none_or(|job| finished(job).is_some());
            if let Some(job) = delta.latest().filter(|_| over) {
                let uid = job.metadata.uid.as_deref().unwrap_or_default();
                let left = pods.by_index(BY_CONTROLLER, uid);
                let left = left.iter().filter(|pod| pod::is_tracked(pod));
                left.for_each(|pod| queue.add(ObjectKey::of(&pod.metadata)));
            }
        }
    });
    shared.informers.pods.on_change({
        let queue = queue.clone();
        let jobs = shared.informers.jobs.clone();
        move |delta| {
            let Some(pod) = delta.new.filter(|pod| pod::is_tracked(pod)) else {
                return;
            };
            let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
            let job = owners::controller_of(&pod.metadata)
                .and_then(|owner| Some((jobs.get(namespace, &owner.name)?, owner)));
            let counts = |(job, owner): (Arc<Job>, &OwnerReference)| {
                job.metadata.uid.as_ref() == Some(&owner.uid) && finished(&job).is_none()
            };
            if !job.is_some_and(counts) {
                queue.add(ObjectKey::of(&pod.metadata));
            }
        }
    });
    let controller = Orphans {
        shared: shared.clone(),
    };
    run_controller("job-orphans", queue, WORKERS, &shared, controller).await;
}

impl Reconcile for Orphans {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let pod = self.shared.informers.pods.get_key(key);
        let Some(pod) = pod.filter(|pod| pod::is_tracked(pod)) else {
            return Ok(Next::Done);
        };
        if self.has_job(&pod, key).await? {
            return Ok(Next::Done);
        }
        let pods: Api<Pod> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        let gone = let_go(&pods, &pod, None).await;
        gone.attempting(|| format!("remove the finalizer of the orphaned pod {key}"))?;
        Ok(Next::Done)
    }
}

impl Orphans {
    /// Whether the pod belongs to a Job, or is about to.
    async fn has_job(&self, pod: &Pod, key: &ObjectKey) -> Result<bool, Error> {
        let Some(owner) = owners::controller_of(&pod.metadata) else {
            let jobs = self.shared.informers.jobs.list_namespace(&key.namespace);
            return Ok(jobs.iter().any(|job| would_adopt(job, pod)));
        };
        if owner.kind != Job::KIND {
            return Ok(false);
        }
        let cached = self.shared.informers.jobs.get(&key.namespace, &owner.name);
        let cached = cached.filter(|job| job.metadata.uid.as_ref() == Some(&owner.uid));
        if cached.is_some_and(|job| finished(&job).is_some()) {
            // The Job finished with all its pods counted. This pod appeared too late.
            return Ok(false);
        }
        // The cached Job may be older than the pod.
        let jobs: Api<Job> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        let live = jobs.get_metadata_opt(&owner.name).await;
        let live = live.attempting(|| format!("read Job {}, which pod {key} names", owner.name))?;
        Ok(live.is_some_and(|live| live.metadata.uid.as_ref() == Some(&owner.uid)))
    }
}

fn would_adopt(job: &Job, pod: &Pod) -> bool {
    job.metadata.deletion_timestamp.is_none()
        && pod.metadata.deletion_timestamp.is_none()
        && finished(job).is_none()
        && LabelSelector::from_api(Some(selector(job))).is_ok_and(|selector| {
            !selector.is_everything() && selector.matches_optional(pod.metadata.labels.as_ref())
        })
}
