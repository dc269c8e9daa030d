//! Assigns the runs of one Lease to pods, and follows them to their end.

use std::sync::Arc;
use std::time::Duration;

use euston_api::owners::controller_of;
use euston_client::{Api, EventRecorder, EventType, Next, ObjectKey, reference};
use euston_spin::schedule::{CronExpression, RUN_PATH, RunRequest, RunState, Schedule};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{DeleteParams, PostParams, Preconditions};

use super::plan::{self, Record};
use super::turn::{self, Turn};
use super::workload::{self, Workload};
use crate::Shared;
use crate::error::{Attempt, Error, unless_gone};
use crate::run::Reconcile;

/// Between two requests about a run in progress, and two attempts to assign one.
const POLL: Duration = Duration::from_millis(500);
/// Timers do not follow changes of the wall clock.
const WAIT_MAX: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Nodes that are tried in one attempt.
const CANDIDATES_MAX: usize = 3;

pub(super) struct Runner {
    pub(super) shared: Arc<Shared>,
    pub(super) recorder: EventRecorder,
}

/// One schedule during a reconcile.
struct Entry<'a> {
    key: &'a ObjectKey,
    lease: Lease,
    schedule: &'a Schedule,
}

impl Reconcile for Runner {
    async fn reconcile(&self, key: &ObjectKey) -> Result<Next, Error> {
        let informers = &self.shared.informers;
        let Some(lease) = informers.leases.get_key(key) else {
            return Ok(Next::Done);
        };
        let (Some(record), Some(owner), Some(spec)) = (
            Record::of(&lease),
            controller_of(&lease.metadata),
            &lease.spec,
        ) else {
            return Ok(Next::Done);
        };
        let workload = Workload::find(informers, &workload::key(&key.namespace, owner));
        let wake = || {
            let deployment = workload.autoscaled();
            deployment.map_or(Next::Done, |deployment| {
                self.shared.wakeups.wake(deployment);
                Next::After(POLL)
            })
        };
        let entry = Entry {
            key,
            lease: (*lease).clone(),
            schedule: &record.schedule,
        };
        let expression = CronExpression::parse(&record.schedule.expression).ok();
        let now = self.shared.clock.now();
        match turn::turn(spec, |at| expression.as_ref()?.next(at), now.as_second()) {
            Turn::Held { holder, run } => {
                wake();
                let state = self.request(&entry, holder, run, false).await;
                self.conclude(entry, state).await
            }
            Turn::Expired => self.conclude(entry, Some(RunState::Unknown)).await,
            _ if is_obsolete(&workload, key) => self.delete(&entry).await,
            Turn::Due if workload.pods.is_empty() => Ok(wake()),
            Turn::Due => {
                wake();
                self.assign(entry, &workload).await
            }
            // Only a pod can tell the schedules of a new template.
            Turn::Wait(_) if workload.pods.is_empty() && workload.revision() != record.revision => {
                Ok(wake())
            }
            Turn::Wait(until) => {
                let until = until.and_then(|second| Timestamp::from_second(second).ok());
                Ok(until.map_or(Next::Done, |until| {
                    Next::After(now.duration_until(until).unsigned_abs().min(WAIT_MAX))
                }))
            }
        }
    }
}

/// Whether the workload's newest version lacks the schedule of this Lease.
fn is_obsolete(workload: &Workload, lease: &ObjectKey) -> bool {
    let name = |one: &Schedule| plan::lease_name(&workload.kind, &workload.application, one);
    let newest = workload.pods.first();
    workload.is_superseded
        || newest.is_some_and(|(_, pod)| {
            (plan::schedules(pod).iter()).all(|one| name(one) != *lease.name)
        })
}

impl Runner {
    /// Records the run before it starts, so that a new leader does not start it again.
    async fn assign(&self, mut entry: Entry<'_>, workload: &Workload) -> Result<Next, Error> {
        let Some(holder) = self.select(&entry, workload).await else {
            return Ok(Next::After(POLL));
        };
        let run = self.shared.clock.now().as_second();
        let spec = entry.lease.spec.get_or_insert_default();
        turn::acquire(spec, holder.clone(), entry.schedule.timeout_seconds, run);
        entry.lease = self.write(&entry).await?;
        let state = self.request(&entry, &holder, run, true).await;
        self.conclude(entry, state).await
    }

    /// The newest pod that responds, as `NODE/POD`. A run on a node that has just failed would hold the Lease until its
    /// timeout.
    async fn select(&self, entry: &Entry<'_>, workload: &Workload) -> Option<String> {
        let mut tried = Vec::new();
        for (_, pod) in &workload.pods {
            let node = pod.spec.as_ref()?.node_name.as_ref()?;
            if tried.contains(&node) || !plan::schedules(pod).contains(entry.schedule) {
                continue;
            }
            let holder = format!("{node}/{}", pod.metadata.name.as_ref()?);
            match self.request(entry, &holder, 0, false).await {
                Some(RunState::Running) => return None,
                Some(_) => return Some(holder),
                None if tried.len() + 1 == CANDIDATES_MAX => return None,
                None => tried.push(node),
            }
        }
        None
    }

    /// Releases the Lease if the run has ended.
    async fn conclude(&self, mut entry: Entry<'_>, state: Option<RunState>) -> Result<Next, Error> {
        let Some(state) = state.filter(|state| *state != RunState::Running) else {
            return Ok(Next::After(POLL));
        };
        let spec = entry.lease.spec.get_or_insert_default();
        let holder = spec.holder_identity.clone().unwrap_or_default();
        turn::release(spec, state != RunState::NotStarted);
        let lease = self.write(&entry).await?;
        if state == RunState::Failed {
            let pod = holder.rsplit('/').next().unwrap_or_default();
            let name = &entry.schedule.name;
            let message = format!("Cron trigger {name:?} failed; see the log of pod {pod}");
            (self.recorder).event(&reference(&lease), EventType::Warning, "RunFailed", message);
        }
        // The write queues the Lease again.
        Ok(Next::Done)
    }

    /// `None` if the holder's node does not respond.
    async fn request(
        &self,
        entry: &Entry<'_>,
        holder: &str,
        run: i64,
        start: bool,
    ) -> Option<RunState> {
        let (node, pod) = holder.split_once('/')?;
        // Users can edit the Lease, and the name becomes part of a URL.
        self.shared.informers.nodes.get("", node)?;
        let body = RunRequest {
            namespace: entry.key.namespace.to_string(),
            pod: pod.to_owned(),
            container: entry.schedule.container.clone(),
            schedule: entry.schedule.name.clone(),
            run,
            start,
        };
        let request = http::Request::post(format!("/api/v1/nodes/{node}/proxy{RUN_PATH}"));
        let request = request.body(serde_json::to_vec(&body).ok()?).ok()?;
        let response = tokio::time::timeout(REQUEST_TIMEOUT, self.shared.client.request(request));
        let report = |error: &kube::Error| tracing::debug!(node, %error, "cannot reach a schedule");
        response.await.ok()?.inspect_err(report).ok()
    }

    fn api(&self, entry: &Entry<'_>) -> Api<Lease> {
        Api::namespaced(self.shared.client.clone(), &entry.key.namespace)
    }

    /// Fails if the Lease has changed since it was read.
    async fn write(&self, entry: &Entry<'_>) -> Result<Lease, Error> {
        let (api, params) = (self.api(entry), PostParams::default());
        let written = api.replace(&entry.key.name, &params, &entry.lease).await;
        written.attempting(|| format!("update Lease {}", entry.key))
    }

    async fn delete(&self, entry: &Entry<'_>) -> Result<Next, Error> {
        let params = DeleteParams::default().preconditions(Preconditions {
            uid: None,
            resource_version: entry.lease.metadata.resource_version.clone(),
        });
        unless_gone(self.api(entry).delete(&entry.key.name, &params).await)
            .attempting(|| format!("delete Lease {}", entry.key))?;
        Ok(Next::Done)
    }
}
