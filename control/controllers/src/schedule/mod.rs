//! Runs the cron triggers of Spin applications: once per workload, without overlap, and from zero.
//!
//! Pods report their schedules in their status; see [`euston_spin::schedule`]. This module keeps a Lease for each
//! schedule of a [`workload`], and [`runner`] assigns its runs. [`turn`] and [`plan`] are pure.

mod plan;
mod runner;
pub(crate) mod turn;
mod workload;

use std::sync::Arc;

use euston_api::owners::controller_of;
use euston_client::{Api, EventRecorder, EventType, Next, ObjectKey, WorkQueue, errors, reference};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::PostParams;

use self::plan::Record;
use self::runner::Runner;
use self::workload::Workload;
use crate::Shared;
use crate::error::{Attempt, Error, explain};
use crate::informers::{Informers, SCHEDULES_OF};
use crate::run::{Reconcile, run_controller};

const WORKERS: usize = 4;
/// Each waits for a node, up to half a second for a run in progress.
const RUNNERS: usize = 128;

/// Runs the controller until shutdown.
pub(crate) async fn run(shared: Arc<Shared>) {
    let (workloads, leases) = (WorkQueue::default(), WorkQueue::default());
    follow(&shared, &workloads, &leases);
    let recorder = EventRecorder::new(shared.client.clone(), "schedule-controller", None);
    let runner = Runner {
        shared: shared.clone(),
        recorder: recorder.clone(),
    };
    let controller = Controller {
        shared: shared.clone(),
        recorder,
    };
    tokio::join!(
        run_controller("schedule", workloads, WORKERS, &shared, controller),
        run_controller("schedule-run", leases, RUNNERS, &shared, runner),
    );
}

fn enqueue_leases(informers: &Informers, owner_uid: &str, queue: &WorkQueue<ObjectKey>) {
    for lease in informers.leases.by_index(SCHEDULES_OF, owner_uid) {
        queue.add(ObjectKey::of(&lease.metadata));
    }
}

fn follow(shared: &Arc<Shared>, workloads: &WorkQueue<ObjectKey>, leases: &WorkQueue<ObjectKey>) {
    // Weak, because the informers own these handlers, and the pod informer outlives this leader.
    let handles = || {
        let informers = Arc::downgrade(&shared.informers);
        (informers, workloads.clone(), leases.clone())
    };
    let (informers, workloads, leases) = handles();
    shared.informers.pods.on_change(move |delta| {
        let mut both = delta.old.into_iter().chain(delta.new);
        if let Some(pod) = both.find(|pod| plan::report(pod).is_some())
            && let Some(informers) = informers.upgrade()
        {
            let owner = workload::owner(&informers, pod);
            workloads.add(workload::key(
                &ObjectKey::of(&pod.metadata).namespace,
                &owner,
            ));
            enqueue_leases(&informers, &owner.uid, &leases);
        }
    });
    let (informers, _, leases) = handles();
    shared.informers.deployments.on_change(move |delta| {
        let uid = delta.new.and_then(|one| one.metadata.uid.as_ref());
        if let Some((uid, informers)) = uid.zip(informers.upgrade()) {
            enqueue_leases(&informers, uid, &leases);
        }
    });
    let (_, workloads, leases) = handles();
    shared.informers.leases.on_change(move |delta| {
        let read = |lease: Option<&Arc<Lease>>| {
            let (record, meta) = (Record::of(lease?)?, &lease?.metadata);
            Some((
                workload::key(meta.namespace.as_ref()?, controller_of(meta)?),
                record,
            ))
        };
        let (old, new) = (read(delta.old), read(delta.new));
        if let Some(lease) = delta.new.filter(|_| new.is_some()) {
            leases.add(ObjectKey::of(&lease.metadata));
        }
        if old != new {
            for (workload, _) in old.into_iter().chain(new) {
                workloads.add(workload);
            }
        }
    });
}

/// Creates and updates a workload's Leases.
struct Controller {
    shared: Arc<Shared>,
    recorder: EventRecorder,
}

impl Reconcile for Controller {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let informers = &self.shared.informers;
        let workload = Workload::find(informers, key);
        let Some((revision, pod)) = workload.pods.first().filter(|_| !workload.is_superseded)
        else {
            // After its Leases were deleted, only a pod can tell its schedules.
            let uid = key.name.rsplit('/').next().unwrap_or_default();
            if let Some(deployment) = workload.autoscaled()
                && informers.leases.by_index(SCHEDULES_OF, uid).is_empty()
            {
                self.shared.wakeups.wake(deployment);
            }
            return Ok(Next::Done);
        };
        let owner = workload::owner(informers, pod);
        if workload::key(&key.namespace, &owner) != *key {
            // The pod was seen before its ReplicaSet.
            return Ok(Next::Done);
        }
        let api: Api<Lease> = Api::namespaced(self.shared.client.clone(), &key.namespace);
        for schedule in plan::schedules(pod) {
            let name = plan::lease_name(&workload.kind, &workload.application, &schedule);
            let existing = informers.leases.get(&key.namespace, &name);
            let record = Record {
                schedule,
                revision: *revision,
            };
            let now = self.shared.clock.now().as_second();
            let Some(lease) =
                plan::updated(existing.as_deref(), &name, owner.clone(), &record, now)
            else {
                continue;
            };
            let written = match existing {
                Some(_) => api.replace(&name, &PostParams::default(), &lease).await,
                None => api.create(&PostParams::default(), &lease).await,
            };
            match &written {
                // The informer has not seen it yet, and queues the workload when it does.
                Err(error) if errors::is_already_exists(error) => continue,
                Err(error) if errors::is_namespace_terminating(error) => break,
                Err(error) if !errors::is_conflict(error) => {
                    let why = format!(
                        "Cannot write the Lease of a cron trigger: {}",
                        explain(error)
                    );
                    (self.recorder).event(
                        &reference(&**pod),
                        EventType::Warning,
                        "FailedSchedule",
                        why,
                    );
                }
                _ => {}
            }
            written.attempting(|| format!("write Lease {}/{name}", key.namespace))?;
            // The autoscaler takes on a Deployment without a Service only once it has a schedule.
            if let Some(deployment) = workload.autoscaled() {
                self.shared.wakeups.wake(deployment);
            }
        }
        Ok(Next::Done)
    }
}
