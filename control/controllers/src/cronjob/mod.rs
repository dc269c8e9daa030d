//! The CronJob controller: starts Jobs on schedule.

mod plan;

use std::sync::Arc;

use euston_api::owners;
use euston_client::{
    Api, EventRecorder, EventType, Next, ObjectKey, WorkQueue, WriteFence, errors, reference,
};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use kube::api::{DeleteParams, PostParams, Preconditions};

use crate::Shared;
use crate::claim::controller_key;
use crate::error::{Attempt, Error, explain, unless_gone};
use crate::informers::BY_CONTROLLER;
use crate::run::{Reconcile, run_controller};
use crate::statuses::write_status;
use crate::writes;
use plan::{Plan, plan};

const WORKERS: usize = 4;

struct Controller {
    shared: Arc<Shared>,
    recorder: EventRecorder,
    /// Waits for the cache to show the Jobs that were created or deleted.
    jobs_written: WriteFence<ObjectKey>,
    status_written: WriteFence<ObjectKey>,
}

pub(crate) async fn run(shared: Arc<Shared>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::default();
    shared.informers.cron_jobs.on_change({
        let queue = queue.clone();
        move |delta| {
            if let Some(cron) = delta.latest() {
                queue.add(ObjectKey::of(&cron.metadata));
            }
        }
    });
    shared.informers.jobs.on_change({
        let queue = queue.clone();
        move |delta| {
            let owners = delta.old.into_iter().chain(delta.new);
            owners
                .filter_map(|job| controller_key::<CronJob>(&job.metadata))
                .for_each(|key| queue.add(key));
        }
    });
    let controller = Controller {
        recorder: EventRecorder::new(shared.client.clone(), "cronjob-controller", None),
        jobs_written: WriteFence::default(),
        status_written: WriteFence::default(),
        shared: shared.clone(),
    };
    let enqueue_all = || {
        for cron in shared.informers.cron_jobs.list() {
            queue.add(ObjectKey::of(&cron.metadata));
        }
    };
    tokio::select! {
        biased;
        () = run_controller("cronjob", queue.clone(), WORKERS, &shared, controller) => {}
        () = shared.clock.on_jump(enqueue_all) => {}
    }
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let informers = &self.shared.informers;
        let Some(cron) = informers.cron_jobs.get_key(key) else {
            self.jobs_written.forget(key);
            self.status_written.forget(key);
            return Ok(Next::Done);
        };
        let behind = self
            .status_written
            .behind(key, informers.cron_jobs.revision())
            .or_else(|| self.jobs_written.behind(key, informers.jobs.revision()));
        if let Some(wait) = behind {
            return Ok(Next::After(wait));
        }
        let uid = cron.metadata.uid.as_deref().unwrap_or_default();
        let owned = informers.jobs.by_index(BY_CONTROLLER, uid);
        let mut plan = plan(&cron, &owned, self.shared.clock.now());
        self.delete(&cron, key, std::mem::take(&mut plan.delete))
            .await?;
        let started = self.start(&cron, key, &mut plan).await;
        self.write_status(&cron, key, plan.status).await?;
        for (type_, reason, message) in plan.news {
            self.recorder
                .event(&reference(&*cron), type_, reason, message);
        }
        started?;
        Ok(plan.next.map_or(Next::Done, Next::After))
    }
}

impl Controller {
    fn jobs(&self, key: &ObjectKey) -> Api<Job> {
        Api::namespaced(self.shared.client.clone(), &key.namespace)
    }

    async fn delete(
        &self,
        cron: &CronJob,
        key: &ObjectKey,
        jobs: Vec<Arc<Job>>,
    ) -> Result<(), Error> {
        let (api, about) = (&self.jobs(key), &reference(cron));
        let outcome = writes::all(jobs, |job| async move {
            let name = job.metadata.name.as_deref().unwrap_or_default();
            let preconditions = Preconditions {
                uid: job.metadata.uid.clone(),
                resource_version: None,
            };
            let params = DeleteParams::background().preconditions(preconditions);
            let deleted = unless_gone(api.delete(name, &params).await)
                .attempting(|| format!("delete Job {name} of CronJob {key}"))?;
            if let Some(deleted) = deleted {
                if let Some(going) = deleted {
                    self.jobs_written.wrote(key.clone(), &going.metadata);
                }
                let message = format!("Deleted job {name}");
                self.recorder
                    .event(about, EventType::Normal, "SuccessfulDelete", message);
            }
            Ok(())
        })
        .await;
        outcome.failed.into_iter().next().map_or(Ok(()), Err)
    }

    /// Starts the Job that is due, if any, and records it in the plan's status.
    async fn start(&self, cron: &CronJob, key: &ObjectKey, plan: &mut Plan) -> Result<(), Error> {
        let Some(due) = plan.start else {
            return Ok(());
        };
        let job = plan::job(cron, due);
        let name = job.metadata.name.as_deref().unwrap_or_default();
        let (type_, reason, message, result) =
            match self.jobs(key).create(&PostParams::default(), &job).await {
                Ok(created) => {
                    self.jobs_written.wrote(key.clone(), &created.metadata);
                    let active = plan.status.active.get_or_insert_default();
                    active.push(reference(&created));
                    let message = format!("Created job {name}");
                    (EventType::Normal, "SuccessfulCreate", message, Ok(()))
                }
                // The namespace's contents are being deleted.
                Err(error) if errors::is_namespace_terminating(&error) => return Ok(()),
                Err(error) if errors::is_already_exists(&error) => {
                    let there = self.jobs(key).get_metadata_opt(name).await;
                    let there = there.attempting(|| format!("read the existing Job {name}"))?;
                    let uid = cron.metadata.uid.as_deref().unwrap_or_default();
                    if there.is_none_or(|there| owners::is_controlled_by(&there.metadata, uid)) {
                        // The cache has not seen this Job yet.
                        return Err(Error::NotYet(format!("Job {name} of CronJob {key} is new")));
                    }
                    // Another owner has a Job of this name. Skip this run.
                    let message = format!("Error creating job: {}", explain(&error));
                    (EventType::Warning, "FailedCreate", message, Ok(()))
                }
                Err(error) => {
                    let message = format!("Error creating job: {}", explain(&error));
                    let result =
                        Err(error).attempting(|| format!("create Job {name} of CronJob {key}"));
                    (EventType::Warning, "FailedCreate", message, result)
                }
            };
        if result.is_ok() {
            plan.status.last_schedule_time = Some(euston_api::time::whole_seconds(due));
        }
        plan.news.push((type_, reason, message));
        result
    }

    async fn write_status(
        &self,
        cron: &CronJob,
        key: &ObjectKey,
        status: k8s_openapi::api::batch::v1::CronJobStatus,
    ) -> Result<(), Error> {
        if cron.status.as_ref() == Some(&status) {
            return Ok(());
        }
        let mut wanted = cron.clone();
        wanted.status = Some(status);
        if let Some(written) = write_status(&self.shared.client, &wanted).await? {
            self.status_written.wrote(key.clone(), &written.metadata);
        }
        Ok(())
    }
}
