//! One task per pod: it applies events, lets [`plan`] decide, performs the actions, and reports.
//!
//! - [`spec`] handles new versions of the pod's spec; [`act`] performs actions; [`results`] turns
//!   their results into events.
//! - [`listening`] makes a server ready when it listens, and [`stop`] stops a container.
//! - [`confine`] stops containers when the capability policy changes.
//! - [`ignored`] warns about annotations without effect.
//! - [`returning`] keeps a pod in its Services while it starts again in a new process of the node.
//! - [`report`] publishes the pod's state; [`end`] cleans up.

mod act;
mod confine;
mod end;
mod ignored;
mod listening;
mod report;
mod results;
mod returning;
mod spec;
mod stop;

pub(crate) use end::{DRAIN_MAX, delete, remove_files};

use crate::addresses::{PodAddresses, SharedAddress};
use crate::allocations::Allocations;
use crate::checkpoint_queue::CheckpointQueue;
use crate::clock::Clock;
use crate::config::AgentConfig;
use crate::heartbeat::{self, HeartbeatClient};
use crate::launch::{Launcher, Running};
use crate::logs::writer::LogWriter;
use crate::metrics::Counters;
use crate::pod::bound::BoundPod;
use crate::pod::conditions::ReportedCondition;
use crate::pod::desired::DesiredState;
use crate::pod::plan::plan;
use crate::pod::recover::recover;
use crate::pod::resources::Requests;
use crate::pod::state::{EndCause, Ending, LifecycleEvent, Observed};
use crate::pod::status::DEADLINE_MESSAGE;
use crate::status_writer::{PodId, StatusWriter};
use crate::streams::live::LiveContainer;
use crate::volumes::populate::VolumeManager;
use euston_client::{EventRecorder, EventType, reference};
use euston_network::PodNet;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::jiff::Timestamp;
use results::OperationResult;
use returning::Return;
use spec::{Deferred, Deletion};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// A pod that starts within this time is reported once, as running; a slower one is reported as
/// being created first.
const FIRST_REPORT: Duration = Duration::from_millis(100);
/// The first report's delay for a pod that ran under an earlier agent. Its status says that it
/// runs, and it soon does again, so most such pods need one report instead of two.
const BACK_REPORT: Duration = Duration::from_secs(1);

/// What the workers of a node share.
pub(crate) struct WorkerContext {
    pub(crate) config: Arc<AgentConfig>,
    pub(crate) launcher: Arc<Launcher>,
    pub(crate) net: Arc<PodNet>,
    pub(crate) addresses: Arc<PodAddresses>,
    pub(crate) volumes: Arc<VolumeManager>,
    pub(crate) heartbeat: Arc<HeartbeatClient>,
    pub(crate) allocations: Allocations,
    pub(crate) statuses: StatusWriter,
    pub(crate) events: EventRecorder,
    pub(crate) checkpoint: Arc<CheckpointQueue>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) clock: Clock,
    pub(crate) shutdown: CancellationToken,
}

/// A worker's input.
#[derive(Clone)]
pub(crate) struct Input {
    /// As the API has it.
    pub(crate) pod: Arc<BoundPod>,
    /// The pod is deleted from the API.
    pub(crate) gone: bool,
    /// The node terminates the pod, for this cause and with this grace period.
    pub(crate) termination: Option<(EndCause, Duration)>,
    /// The node is about to stop: the pod reports that it is not ready, and keeps running.
    pub(crate) node_stopping: bool,
}

/// The state that a worker publishes.
#[derive(Clone, Default)]
pub(crate) struct WorkerStatus {
    /// Of every container.
    pub(crate) logs: Vec<LogStatus>,
    /// The containers that run.
    pub(crate) live: Vec<(String, LiveContainer)>,
    /// The pod's address, while it has one.
    pub(crate) ip: Option<IpAddr>,
    /// When this node took the pod first.
    pub(crate) started: Option<Timestamp>,
    /// The pod has terminated permanently, and its final status is being written.
    pub(crate) over: bool,
    /// What the checkpoint keeps of its status, in JSON.
    pub(crate) progress: Option<Arc<[u8]>>,
}

/// The log of a container.
#[derive(Clone)]
pub(crate) struct LogStatus {
    pub(crate) container: String,
    /// The number of its present or last start.
    pub(crate) restart: i32,
    /// While it may grow.
    pub(crate) live: Option<Arc<LogWriter>>,
    /// Why there is none yet.
    pub(crate) waits_for: Option<&'static str>,
}

/// What a worker keeps of one container.
#[derive(Default)]
struct Slot {
    running: Option<Running>,
    /// The start event, held back while its postStart hook runs.
    pending_start: Option<LifecycleEvent>,
    /// Why the agent is stopping it, for its last state.
    fault: Option<String>,
    /// Of its MQTT and Redis triggers, while it runs.
    triggers: Option<Box<euston_runtime::TriggerStatus>>,
    /// The back-off for which an event has been recorded.
    noted: Option<Duration>,
    /// Numbers the container's starts, so that late results of a cancelled one are recognized.
    generation: u32,
}

struct Worker {
    context: Arc<WorkerContext>,
    id: PodId,
    pod: Arc<BoundPod>,
    desire: Arc<DesiredState>,
    deletion: Option<Deletion>,
    /// A resize that does not fit the node yet.
    deferred: Option<Deferred>,
    dir: PathBuf,
    observed: Observed,
    before: Option<IpAddr>,
    /// The pod's address, if a warm standby may keep it.
    address: Option<Arc<SharedAddress>>,
    slots: Vec<Slot>,
    ops: FuturesUnordered<BoxFuture<'static, OperationResult>>,
    /// A hash of the status that was reported last.
    reported: Option<u64>,
    /// Its conditions; before the first report, those that an earlier agent wrote.
    conditions: Box<[ReportedCondition]>,
    hold_report: Option<Duration>,
    returning: Option<Box<Return>>,
    node_stopping: bool,
    published: watch::Sender<WorkerStatus>,
}

/// Runs a pod until it is gone from the API, or the agent shuts down.
pub(crate) async fn run(
    context: Arc<WorkerContext>,
    id: PodId,
    mut input: watch::Receiver<Input>,
    published: watch::Sender<WorkerStatus>,
) {
    let released = context.launcher.succession.released(&id.uid);
    let released = Box::pin(context.shutdown.run_until_cancelled(released));
    if released.await.is_none() {
        return;
    }
    let pod = input.borrow_and_update().pod.clone();
    let mut worker = Worker::new(context, id, pod, published);
    worker.publish();
    let shutdown = worker.context.shutdown.clone();
    loop {
        let latest = input.borrow_and_update().clone();
        let now = worker.context.clock.now();
        if latest.gone {
            worker.observed.end(EndCause::Deleted, Duration::ZERO, now);
        }
        if let Some((cause, grace)) = latest.termination {
            worker.observed.end(cause, grace, now);
        }
        worker.node_stopping = latest.node_stopping;
        worker.take_pod(latest.pod);
        worker.enforce_capabilities();
        let wake = worker.step(latest.gone);
        if worker.observed.released {
            let deleted = worker.pod.metadata.deletion_timestamp.is_some();
            if !(latest.gone || deleted || worker.published.borrow().over) {
                Box::pin(worker.release_files()).await;
            }
            // Only now, because waiters assume that the final status has been submitted, and the space is free.
            worker
                .published
                .send_if_modified(|published| !std::mem::replace(&mut published.over, true));
            if latest.gone || deleted {
                Box::pin(worker.finalize(latest.gone)).await;
                return;
            }
        }
        let sleep = wake.map(|at| at.saturating_sub(worker.context.clock.now().mono));
        tokio::select! {
            biased;
            // Rare paths are boxed to keep the task small: there are ten thousand, mostly idle.
            () = shutdown.cancelled() => return Box::pin(worker.leave()).await,
            changed = input.changed() => if changed.is_err() { return Box::pin(worker.leave()).await },
            Some(result) = worker.ops.next(), if !worker.ops.is_empty() => Box::pin(worker.take_result(result)).await,
            () = tokio::time::sleep(sleep.unwrap_or_default()), if sleep.is_some() => {}
        }
    }
}

impl Worker {
    /// Creates the worker for a new pod, or recovers one from an earlier agent. Separate from
    /// [`run`], whose future would keep these temporaries for the pod's lifetime.
    fn new(
        context: Arc<WorkerContext>,
        id: PodId,
        pod: Arc<BoundPod>,
        published: watch::Sender<WorkerStatus>,
    ) -> Self {
        context.allocations.enter(&id.uid, Requests::of(pod.spec()));
        let desire = pod.desire();
        let now = context.clock.now();
        let old = pod.take_status();
        let old = old.as_ref();
        let known = old.is_some_and(|old| {
            old.container_statuses.is_some() || old.init_container_statuses.is_some()
        });
        let conditions = old.and_then(|old| old.conditions.as_ref());
        let before = old.and_then(|old| old.pod_ip.as_deref());
        heartbeat::follow(&context.heartbeat, &context.config, &id, &pod);
        let returning = context
            .launcher
            .succession
            .returning
            .lock()
            .remove(&*id.uid);
        let worker = Self {
            returning: returning.map(|pod| Return::new(pod, &desire, now.mono)),
            node_stopping: false,
            dir: crate::layout::pod_dir(&context.config.data_dir, &id.namespace, &id.name, &id.uid),
            before: before.and_then(|ip| ip.parse().ok()),
            address: None,
            conditions: conditions
                .into_iter()
                .flatten()
                .filter_map(ReportedCondition::of)
                .collect(),
            hold_report: Some(now.mono + if known { BACK_REPORT } else { FIRST_REPORT }),
            slots: desire.containers.iter().map(|_| Slot::default()).collect(),
            ops: FuturesUnordered::new(),
            reported: None,
            deferred: None,
            deletion: None,
            observed: match old {
                Some(old) if known => recover(&desire, old, now),
                _ => Observed::new(&desire, now),
            },
            context,
            id,
            pod,
            desire,
            published,
        };
        if let Some(old) = old {
            worker.save(old);
        }
        worker
    }

    /// Plans and acts. Returns when to plan again.
    fn step(&mut self, gone: bool) -> Option<Duration> {
        let now = self.context.clock.now();
        let resize_retry = self.retry_resize(now);
        let desire = self.desire.clone();
        let was_ending = self.observed.ending.is_some();
        let plan = plan(&desire, &mut self.observed, now);
        let is_late = |ending: &Ending| ending.cause == EndCause::Deadline;
        if !was_ending && self.observed.ending.as_ref().is_some_and(is_late) {
            self.event(EventType::Normal, "DeadlineExceeded", DEADLINE_MESSAGE);
        }
        for action in plan.actions {
            self.act(action);
        }
        self.note_waits(now);
        let report = if gone { None } else { self.report(now) };
        [resize_retry, plan.wake, report]
            .into_iter()
            .flatten()
            .min()
    }

    /// The pod, for an event.
    fn about(&self) -> ObjectReference {
        reference(&*self.pod)
    }

    fn op(&self, op: impl Future<Output = OperationResult> + Send + 'static) {
        self.ops.push(Box::pin(op));
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.context.allocations.leave(&self.id.uid);
        self.context.heartbeat.forget(&self.id.uid);
        self.context.volumes.forget(&self.id.uid);
    }
}
