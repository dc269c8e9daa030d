//! Runs a worker for every pod that is bound to this node.

use crate::eviction::plan::refusal;
use crate::health::Health;
use crate::logs::recent::RecentLogs;
use crate::logs::writer::LogWriter;
use crate::metrics::PodMetrics;
use crate::pod::bound::BoundPod;
use crate::pod::desired::Role;
use crate::pod::state::EndCause;
use crate::status_writer::PodId;
use crate::streams::live::LiveContainer;
use crate::succession::{Returning, Uses};
use crate::volumes::orphans;
use crate::worker::{self, Input, WorkerContext, WorkerStatus};
use ahash::{AHashMap, AHashSet};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use euston_api::placement::HostPort;
use euston_client::{ChangeBatch, Changes, EventType, Informer, ObjectKey, reference};
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

struct Handle {
    input: watch::Sender<Input>,
    published: watch::Receiver<WorkerStatus>,
    key: ObjectKey,
}

/// The workers of a node. Cloning shares them.
#[derive(Clone)]
pub(crate) struct Manager {
    context: Arc<WorkerContext>,
    health: watch::Receiver<Health>,
    pods: Informer<BoundPod>,
    workers: Arc<Mutex<AHashMap<Arc<str>, Handle>>>,
    /// The uid of the current pod with each name.
    names: Arc<Mutex<AHashMap<ObjectKey, Arc<str>>>>,
    pub(crate) tasks: TaskTracker,
    /// The links on which other nodes send requests to the pods. A stalled reader keeps one open after its pod has stopped.
    pub(crate) links: TaskTracker,
}

/// Where the log of a container is.
pub(crate) struct LogLocation {
    pub(crate) dir: std::path::PathBuf,
    pub(crate) restart: i32,
    pub(crate) live: Option<Arc<LogWriter>>,
}

/// Why a pod's log, container or address is unavailable.
#[derive(Debug)]
pub(crate) struct LookupError {
    /// The pod or container does not exist on this node.
    pub(crate) is_not_found: bool,
    /// The message.
    pub(crate) why: String,
}

impl LookupError {
    fn not_found(why: String) -> Self {
        Self {
            is_not_found: true,
            why,
        }
    }

    fn unavailable(why: String) -> Self {
        Self {
            is_not_found: false,
            why,
        }
    }

    fn pod(namespace: &str, name: &str) -> Self {
        Self::not_found(format!("the pod {namespace}/{name} is not on this node"))
    }

    fn container(namespace: &str, name: &str, container: &str) -> Self {
        Self::not_found(format!(
            "the pod {namespace}/{name} has no container {container:?}"
        ))
    }
}

impl IntoResponse for LookupError {
    fn into_response(self) -> Response {
        let status = match self.is_not_found {
            true => StatusCode::NOT_FOUND,
            false => StatusCode::BAD_REQUEST,
        };
        (status, self.why).into_response()
    }
}

impl Manager {
    pub(crate) fn new(
        context: Arc<WorkerContext>,
        health: watch::Receiver<Health>,
        pods: Informer<BoundPod>,
    ) -> Self {
        Self {
            context,
            health,
            pods,
            workers: Arc::default(),
            names: Arc::default(),
            tasks: TaskTracker::new(),
            links: TaskTracker::new(),
        }
    }

    /// The pods that are bound to this node.
    pub(crate) fn pods(&self) -> &Informer<BoundPod> {
        &self.pods
    }

    /// Returns a function that makes the workers of a namespace check their pods again.
    pub(crate) fn namespace_waker(&self) -> impl Fn(&str) + use<> {
        let workers = self.workers.clone();
        move |namespace| {
            for handle in workers.lock().values() {
                if &*handle.key.namespace == namespace {
                    handle.input.send_modify(|_| {});
                }
            }
        }
    }

    /// Follows the informer until it ends.
    pub(crate) async fn run(self, mut changes: Changes) {
        if !self.pods.populated().await {
            return;
        }
        self.expect_returning();
        // Listed before any worker adds to them.
        let dirs = orphans::list(&self.context.config.data_dir).await;
        let removal = orphans::remove(self.context.shutdown.clone(), self.pods.clone(), dirs);
        match self.context.launcher.succession.running_predecessor() {
            None if self.pods.is_synced() => removal.await,
            None => drop(self.tasks.spawn(removal)),
            // Its warm standbys have directories there.
            Some(exited) => drop(self.tasks.spawn(async move {
                exited.cancelled().await;
                removal.await;
            })),
        }
        while let Some(batch) = changes.next().await {
            match batch {
                ChangeBatch::Keys(keys) => keys.iter().for_each(|key| self.sync_pod(key)),
                ChangeBatch::Relist => {
                    let known: Vec<_> = self.names.lock().keys().cloned().collect();
                    let listed = self.pods.list();
                    let listed = listed.iter().map(|pod| ObjectKey::of(&pod.metadata));
                    let all: AHashSet<_> = known.into_iter().chain(listed).collect();
                    all.iter().for_each(|key| self.sync_pod(key));
                }
            }
        }
    }

    /// Makes requests wait for the pods that the previous process ran.
    fn expect_returning(&self) {
        let succession = &self.context.launcher.succession;
        if succession.predecessor.is_none() {
            return;
        }
        for pod in self.pods.list().iter().filter(|pod| !pod.has_ended()) {
            let ip = pod.status().and_then(|status| status.pod_ip?.parse().ok());
            if let Some((uid, ip)) = pod.metadata.uid.clone().zip(ip) {
                self.context.net.migration().expect(ip);
                let starting = pod.is_ready().then(|| succession.starting.token());
                let returning = Returning { ip, starting };
                succession.returning.lock().insert(uid, returning);
            }
        }
        succession.listed.cancel();
    }

    fn sync_pod(&self, key: &ObjectKey) {
        let pod = self.pods.get_key(key);
        let uid: Option<Arc<str>> = pod
            .as_ref()
            .and_then(|pod| pod.metadata.uid.as_deref())
            .map(Arc::from);
        let before = match &uid {
            Some(uid) => self.names.lock().insert(key.clone(), uid.clone()),
            None => self.names.lock().remove(key),
        };
        if let Some(before) = before
            && Some(&before) != uid.as_ref()
        {
            if let Some(handle) = self.workers.lock().get(&before) {
                handle.input.send_modify(|input| input.gone = true);
            } else {
                // It may have ended under an earlier agent.
                let data_dir = &self.context.config.data_dir;
                let dir = crate::layout::pod_dir(data_dir, &key.namespace, &key.name, &before);
                self.tasks.spawn(worker::remove_files(dir));
            }
        }
        let (Some(pod), Some(uid)) = (pod, uid) else {
            return;
        };
        if let Some(handle) = self.workers.lock().get(&uid) {
            handle.input.send_modify(|input| {
                input.pod = pod;
                input.gone = false;
            });
            return;
        }
        let id = PodId {
            namespace: key.namespace.clone(),
            name: key.name.clone(),
            uid,
        };
        if pod.has_ended() {
            // It terminated under an earlier agent, so only its deletion remains.
            if pod.metadata.deletion_timestamp.is_some() {
                let context = self.context.clone();
                self.tasks
                    .spawn(async move { worker::delete(&context, &id).await });
            }
            return;
        }
        self.start(id, key.clone(), pod);
    }

    /// Why this node rejects a new pod, if it does.
    fn rejection(&self, pod: &BoundPod) -> Option<EndCause> {
        let health = *self.health.borrow();
        if (health.memory_pressure || health.disk_pressure)
            && let Some(why) = refusal(&pod.whole(), health)
        {
            return Some(EndCause::Evicted(why));
        }
        // The scheduler avoids host port conflicts, but a pod that sets `nodeName` bypasses it.
        let wanted = HostPort::of_pod(pod.spec());
        let ran_before = || {
            let status = pod.status();
            status.is_some_and(|status| status.container_statuses.is_some())
        };
        if wanted.is_empty() || ran_before() {
            return None;
        }
        let here: Vec<_> = {
            let workers = self.workers.lock();
            let keys = workers.iter();
            keys.map(|(uid, handle)| (uid.clone(), handle.key.clone()))
                .collect()
        };
        let is_taken = here.iter().any(|(uid, key)| {
            let other = self.pods.get_key(key);
            // Ignore a pod that is already deleted from the API and is being cleaned up.
            let other = other.filter(|other| {
                other.metadata.uid.as_deref() == Some(&**uid) && !other.has_ended()
            });
            other.is_some_and(|other| {
                let taken = HostPort::of_pod(other.spec());
                taken.iter().any(|t| wanted.iter().any(|w| w.conflicts(t)))
            })
        });
        is_taken.then(|| {
            let why = "Pod was rejected: Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports";
            EndCause::Rejected("NodePorts", why.to_owned())
        })
    }

    fn start(&self, id: PodId, key: ObjectKey, pod: Arc<BoundPod>) {
        let rejection = self.rejection(&pod);
        let event = match &rejection {
            Some(EndCause::Evicted(why)) => Some(("Evicted", why)),
            Some(EndCause::Rejected(reason, why)) => Some((*reason, why)),
            _ => None,
        };
        if let Some((reason, why)) = event {
            let (about, why) = (reference(&*pod), why.clone());
            self.context
                .events
                .event(&about, EventType::Warning, reason, why);
        }
        let (input, inputs) = watch::channel(Input {
            pod,
            gone: false,
            node_stopping: false,
            termination: rejection.map(|why| (why, Duration::ZERO)),
        });
        let (publish, published) = watch::channel(WorkerStatus::default());
        let uid = id.uid.clone();
        self.workers.lock().insert(
            uid.clone(),
            Handle {
                input,
                published,
                key,
            },
        );
        let (context, workers) = (self.context.clone(), self.workers.clone());
        self.tasks.spawn(async move {
            worker::run(context, id, inputs, publish).await;
            workers.lock().remove(&uid);
        });
    }

    pub(crate) fn recent_logs(&self) -> &RecentLogs {
        &self.context.launcher.recent_logs
    }

    /// Finds the log of a container.
    ///
    /// # Errors
    /// Why there is none.
    pub(crate) fn log(
        &self,
        namespace: &str,
        name: &str,
        container: &str,
        previous: bool,
    ) -> Result<LogLocation, LookupError> {
        let pod = self
            .pods
            .get(namespace, name)
            .ok_or_else(|| LookupError::pod(namespace, name))?;
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let dir = crate::layout::pod_dir(&self.context.config.data_dir, namespace, name, &uid)
            .join(container);
        let published = self.workers.lock().get(&*uid).map(|handle| {
            debug_assert_eq!(&*handle.key.name, name);
            handle.published.borrow().clone()
        });
        let (restart, live, waits_for) = match published {
            Some(published) => published
                .logs
                .into_iter()
                .find(|log| log.container == container)
                .map(|log| (log.restart, log.live, log.waits_for)),
            // Ended under an earlier agent.
            None => pod.status().and_then(|status| {
                status
                    .container_statuses
                    .iter()
                    .chain(&status.init_container_statuses)
                    .chain(&status.ephemeral_container_statuses)
                    .flatten()
                    .find(|status| status.name == container)
                    .map(|status| (status.restart_count, None, None))
            }),
        }
        .ok_or_else(|| LookupError::container(namespace, name, container))?;
        if let (Some(reason), false) = (waits_for, previous) {
            let why = match reason {
                "ErrImagePull" => "image can't be pulled",
                "ImagePullBackOff" => "trying and failing to pull image",
                reason => reason,
            };
            return Err(LookupError::unavailable(format!(
                "container {container:?} in pod {name:?} is waiting to start: {why}"
            )));
        }
        if !previous {
            return Ok(LogLocation { dir, restart, live });
        }
        if restart == 0 {
            return Err(LookupError::unavailable(format!(
                "previous terminated container {container:?} in pod {name:?} not found"
            )));
        }
        Ok(LogLocation {
            dir,
            restart: restart - 1,
            live: None,
        })
    }

    /// The pods that have not ended, and what runs of them.
    pub(crate) fn running(&self) -> Vec<(Arc<BoundPod>, WorkerStatus)> {
        let workers = self.workers.lock();
        let published = workers.values().map(|handle| {
            (
                handle.input.borrow().pod.clone(),
                handle.published.borrow().clone(),
            )
        });
        published.filter(|(_, published)| !published.over).collect()
    }

    /// The disk space of the node's pods.
    pub(crate) fn disks(&self) -> &Arc<crate::volumes::space::Disks> {
        &self.context.volumes.sources.disks
    }

    /// Terminates a pod permanently, and waits for that. It stays in the API with its final status.
    pub(crate) async fn end(&self, uid: &str, cause: EndCause, grace: Duration) {
        let published = self.workers.lock().get(uid).map(|handle| {
            handle
                .input
                .send_modify(|input| input.termination = Some((cause, grace)));
            handle.published.clone()
        });
        // A worker that is gone has ended its pod.
        if let Some(mut published) = published {
            let _ = published.wait_for(|published| published.over).await;
        }
    }

    /// Has the pods that Services send requests to report that they are not ready. Returns the addresses of all pods.
    pub(crate) fn withdraw(&self) -> Vec<IpAddr> {
        let table = self.context.net.table();
        let workers = self.workers.lock();
        let withdraw = |handle: &Handle| {
            let ip = handle.published.borrow().ip?;
            if table.takes_requests(ip) {
                handle.input.send_modify(|input| input.node_stopping = true);
            }
            Some(ip)
        };
        workers.values().filter_map(withdraw).collect()
    }

    /// The addresses of the pods with a container that does not handle the stop signal.
    pub(crate) fn without_stop_handlers(&self) -> Vec<IpAddr> {
        let address = |handle: &Handle| {
            let published = handle.published.borrow();
            let mut live = published.live.iter();
            (published.ip).filter(|_| live.any(|(_, one)| !one.application.handles_stop()))
        };
        self.workers.lock().values().filter_map(address).collect()
    }

    /// The uids of all pods that have a worker, and their addresses.
    pub(crate) fn addresses(&self) -> AHashMap<Arc<str>, Option<IpAddr>> {
        let workers = self.workers.lock();
        let all = workers.iter();
        all.map(|(uid, handle)| (uid.clone(), handle.published.borrow().ip))
            .collect()
    }

    /// The pods that can finish their requests while the next process starts them again.
    pub(crate) fn overlapping(&self) -> AHashMap<Arc<str>, IpAddr> {
        let can_overlap = |(uid, handle): (&Arc<str>, &Handle)| {
            let (input, published) = (handle.input.borrow(), handle.published.borrow());
            let (pod, live) = (&input.pod, &published.live);
            let containers = &pod.desire().containers;
            // Other containers start again under the same number, and so with the same files.
            let can = containers
                .iter()
                .all(|c| c.role == Role::Main && c.again(0))
                && live.len() == containers.len()
                && live.iter().all(|(_, one)| one.application.can_overlap())
                && !pod.requires_fencing()
                && pod.metadata.deletion_timestamp.is_none();
            Some((uid.clone(), published.ip.filter(|_| can)?))
        };
        self.workers.lock().iter().filter_map(can_overlap).collect()
    }

    /// What a pod uses of the parts that pass to the next process as a whole.
    pub(crate) fn uses(&self, uid: &str) -> Uses {
        let workers = self.workers.lock();
        let Some(handle) = workers.get(uid) else {
            return Uses::default();
        };
        let (input, published) = (handle.input.borrow(), handle.published.borrow());
        let live = || published.live.iter().map(|(_, one)| &one.application);
        let mut volumes = input.pod.spec().volumes.iter().flatten();
        Uses {
            // A pod that is between two starts may need one next.
            databases: published.live.is_empty() || live().any(|one| one.has_sqlite()),
            handlers: live().any(|one| one.has_handlers()),
            claims: volumes
                .any(|one| one.persistent_volume_claim.is_some() || one.ephemeral.is_some()),
        }
    }

    /// Waits until the worker of a pod has ended.
    pub(crate) async fn stopped(&self, uid: &str) {
        let published = (self.workers.lock().get(uid)).map(|one| one.published.clone());
        if let Some(mut published) = published {
            // It fails when the worker has dropped the sender.
            let _ = published.wait_for(|_| false).await;
        }
    }

    /// What the checkpoint keeps of a pod's status, if the pod has a worker.
    pub(crate) fn progress(&self, uid: &str) -> Option<Arc<[u8]>> {
        self.workers
            .lock()
            .get(uid)?
            .published
            .borrow()
            .progress
            .clone()
    }

    fn published(&self, namespace: &str, name: &str) -> Result<WorkerStatus, LookupError> {
        let pod = self.pods.get(namespace, name);
        let uid = pod.and_then(|pod| pod.metadata.uid.clone());
        let workers = self.workers.lock();
        uid.and_then(|uid| workers.get(&*uid))
            .map(|handle| handle.published.borrow().clone())
            .ok_or_else(|| LookupError::pod(namespace, name))
    }

    /// What the pods of this node use, those included in which nothing runs now.
    pub(crate) fn metrics(&self) -> Vec<PodMetrics> {
        let workers = self.workers.lock();
        let metrics = workers.values().map(|handle| {
            let pod = handle.input.borrow().pod.clone();
            let published = handle.published.borrow();
            let usage =
                |(name, live): &(String, LiveContainer)| (name.clone(), live.application.usage());
            PodMetrics {
                namespace: handle.key.namespace.to_string(),
                name: handle.key.name.to_string(),
                uid: pod.metadata.uid.clone().unwrap_or_default(),
                started: published.started,
                containers: published.live.iter().map(usage).collect(),
            }
        });
        metrics.collect()
    }

    /// Advances every container's window of recent usage.
    pub(crate) fn mark(&self) {
        for handle in self.workers.lock().values() {
            for (_, live) in &handle.published.borrow().live {
                live.application.mark();
            }
        }
    }

    /// Finds a container that runs.
    ///
    /// # Errors
    /// Why there is none.
    pub(crate) fn live(
        &self,
        namespace: &str,
        name: &str,
        container: &str,
    ) -> Result<LiveContainer, LookupError> {
        let published = self.published(namespace, name)?;
        if !published.logs.iter().any(|log| log.container == container) {
            return Err(LookupError::container(namespace, name, container));
        }
        published
            .live
            .into_iter()
            .find(|(known, _)| known == container)
            .map(|(_, live)| live)
            .ok_or_else(|| {
                LookupError::unavailable(format!(
                    "container {container:?} of pod {namespace}/{name} is not running"
                ))
            })
    }

    /// Finds a pod's address.
    ///
    /// # Errors
    /// Why it has none.
    pub(crate) fn address(&self, namespace: &str, name: &str) -> Result<IpAddr, LookupError> {
        self.published(namespace, name)?.ip.ok_or_else(|| {
            LookupError::unavailable(format!("the pod {namespace}/{name} has no address now"))
        })
    }
}
