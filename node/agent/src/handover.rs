//! The change from one process of a node to the next, during which clients wait instead of failing.
//!
//! | Old process | New process |
//! | --- | --- |
//! | | [`preload`] compiles the running images. It changes nothing but the code cache |
//! | Stops writing to the API and the data directory, and stops accepting: [`HandoverStep::Yielded`] | |
//! | Finishes its requests | Starts the HTTP components, loads its routes and accepts |
//! | Stops the pods that cannot run twice, and releases its databases: [`HandoverStep::Released`] | Starts each of those pods when it is released |
//! | Exits after its last request | |
//!
//! After a crash there is only the right column, without the first row.

use crate::agent::Agent;
use crate::config::AgentError;
use crate::succession::{Predecessor, RETURN_MAX, Uses};
use crate::worker::WorkerContext;
use crate::{checkpoint, images};
use euston_client::EventType;
use euston_runtime::disk::on_disk;
use euston_sandbox::{Image, Runtime};
use futures::future::{BoxFuture, join_all};
use k8s_openapi::api::core::v1::ObjectReference;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// How long connections wait for the routes. The gateway then responds with 503, as at a first start.
const LOAD_MAX: Duration = Duration::from_secs(10);
/// For the last statuses, from which the next process continues.
const STATUS_MAX: Duration = Duration::from_secs(1);
/// Idle connections stay open this long, and end with their next response. Closing one could lose a request that is on its way.
const LINGER: Duration = Duration::from_secs(1);
/// For the requests in flight.
const DRAIN_MAX: Duration = Duration::from_secs(30);
/// How often the old process looks for requests that wait for a pod.
const DEMAND_EVERY: Duration = Duration::from_millis(100);

/// What the next process must be told during [`Agent::hand_over`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HandoverStep {
    /// It may start, except for the pods with these uids.
    Yielded(Vec<String>),
    /// It may start those too.
    Released,
    /// A request waits for a Service that is scaled to zero; see [`Agent::wake`].
    Demand {
        /// The Service's namespace.
        namespace: String,
        /// Its name.
        name: String,
    },
}

/// Compiles and links the images that a running agent's containers use, by its checkpoint in `data_dir`. They stay loaded
/// while the result is held.
///
/// # Errors
/// [`AgentError::Image`] if this program cannot run one of them.
pub fn preload(
    data_dir: PathBuf,
    runtime: Runtime,
) -> BoxFuture<'static, Result<Vec<Arc<Image>>, AgentError>> {
    Box::pin(async move {
        let names = checkpoint::running_images(&data_dir).await;
        let loaded = images::preload(data_dir.join("images"), names, &runtime).await;
        loaded.map_err(AgentError::Image)
    })
}

/// The new process's side. Cancels `resumed` when the pods that were ready run again, or have failed to.
pub(crate) async fn take_over(
    workers: Arc<WorkerContext>,
    routes_loaded: CancellationToken,
    resumed: CancellationToken,
) {
    let (net, succession) = (&workers.net, &workers.launcher.succession);
    if let Some(Predecessor::Crashed(how)) = &succession.predecessor {
        let name = Some(workers.config.node_name.clone());
        let node = ObjectReference {
            kind: Some("Node".into()),
            // As the kubelet does.
            uid: name.clone(),
            name,
            ..ObjectReference::default()
        };
        let message = format!("The node's process {how}, and was started again");
        (workers.events).event(&node, EventType::Warning, "NodeProcessRestarted", message);
    }
    let loaded = || async {
        succession.listed.cancelled().await;
        routes_loaded.cancelled().await;
    };
    let _ = timeout(LOAD_MAX, loaded()).await;
    net.listeners().accept();
    loaded().await;
    succession.starting.close();
    let _ = timeout(RETURN_MAX, succession.starting.wait()).await;
    resumed.cancel();
    // A command listens some time after it has started.
    sleep(RETURN_MAX).await;
    net.migration().forget_all();
    net.listeners().close_unused();
}

/// Removes the database copies of earlier processes, which are beside `own`, once the last has exited.
pub(crate) async fn remove_old_copies(own: PathBuf, predecessor: Option<CancellationToken>) {
    if let Some(exited) = predecessor {
        exited.cancelled().await;
    }
    let remove = move || {
        let entries = own.parent().and_then(|all| all.read_dir().ok());
        for entry in entries.into_iter().flatten().flatten() {
            if entry.path() != own && entry.file_name() != crate::layout::CLOSED_COPIES {
                // What cannot be removed now is removed at the next start.
                let _ = std::fs::remove_dir_all(entry.path());
            }
        }
    };
    let _ = on_disk(remove).await;
}

impl Agent {
    /// Completes when the node serves what its [`Predecessor`] served. Immediately without one.
    pub async fn resumed(&self) {
        self.resumed.cancelled().await;
    }

    /// Requests a pod for a Service that is scaled to zero, for a request that waits in the previous process.
    pub fn wake(&self, namespace: &str, name: &str) {
        self.node.table.wake(namespace, name);
    }

    /// Leaves the node to another process that has its sockets, and returns when this one has finished its requests. Unlike
    /// after [`Self::shutdown`], the API shows the node and its pods as ready throughout.
    pub fn hand_over(
        self,
        report: Box<dyn Fn(HandoverStep) + Send + Sync>,
    ) -> BoxFuture<'static, ()> {
        self.hand_over_pods(report, Box::new(|_| {}))
    }

    /// Lets a pod start that the previous process has released in [`Self::hand_over_pods`].
    pub fn release_pod(&self, uid: &str) {
        self.workers.launcher.succession.release(uid);
    }

    /// As [`Self::hand_over`], and calls `released` with each uid of [`HandoverStep::Yielded`] as soon as that pod may start.
    pub fn hand_over_pods(
        self,
        report: Box<dyn Fn(HandoverStep) + Send + Sync>,
        released: Box<dyn Fn(&str) + Send + Sync>,
    ) -> BoxFuture<'static, ()> {
        let table = self.node.table.clone();
        Box::pin(async move {
            let demand = async {
                loop {
                    sleep(DEMAND_EVERY).await;
                    for (service, _) in table.loads().iter().filter(|(_, load)| load.held > 0) {
                        report(HandoverStep::Demand {
                            namespace: service.def.namespace.to_string(),
                            name: service.def.name.to_string(),
                        });
                    }
                }
            };
            tokio::select! {
                () = Box::pin(self.leave(&*report, &*released)) => {}
                () = demand => {}
            }
        })
    }

    async fn leave(
        self,
        report: &(dyn Fn(HandoverStep) + Send + Sync),
        released: &(dyn Fn(&str) + Send + Sync),
    ) {
        let (net, succession) = (&self.workers.net, &self.workers.launcher.succession);
        self.events.hand_over(DRAIN_MAX);
        self.workers.checkpoint.close().await;
        let overlapping = self.manager.overlapping();
        let uids = || overlapping.keys().cloned().collect();
        succession.overlapping.get_or_init(uids);
        self.node.shutdown.cancel();
        // Only now, because a worker that starts later runs nothing.
        let all = self.manager.addresses();
        let statuses = &self.workers.statuses;
        let written = join_all(all.keys().map(|uid| statuses.settled(uid, STATUS_MAX)));
        self.node.heartbeat.offline().unless(written).await;
        net.listeners().hand_over();
        self.stops.api.cancel();
        self.stops.request_links.cancel();
        let exclusive = all.keys().filter(|uid| !overlapping.contains_key(*uid));
        let exclusive: Vec<String> = exclusive.map(ToString::to_string).collect();
        report(HandoverStep::Yielded(exclusive.clone()));

        let gateway = self.network_sync.gateway;
        let quiet = join_all(all.values().flatten().map(|ip| net.quiet(*ip, LINGER)));
        let idle = async { tokio::join!(gateway.idle(), self.node_ports.idle(), quiet) };
        let _ = timeout(LINGER, idle).await;
        let manager = &self.manager;
        let pods = Vec::from_iter(exclusive.iter().map(|uid| (uid, manager.uses(uid))));
        let stopped = |is_awaited: fn(&Uses) -> bool| {
            let awaited = pods.iter().filter(|(_, uses)| is_awaited(uses));
            join_all(awaited.map(|(uid, _)| manager.stopped(uid)))
        };
        let (databases_released, api_stopped) = (&CancellationToken::new(), &self.api_stopped);
        let each_pod = join_all(pods.iter().map(|(uid, uses)| async move {
            manager.stopped(uid).await;
            if uses.databases {
                databases_released.cancelled().await;
            }
            // A transfer of a volume is a request to the node's API.
            if uses.claims {
                api_stopped.cancelled().await;
            }
            released(uid);
        }));
        let shared_parts = async {
            stopped(|uses| uses.databases).await;
            self.databases.stop().await;
            databases_released.cancel();
            // The next process cannot publish events before this link is stopped, so it does not wait for commands' clients.
            let _ = tokio::join!(
                stopped(|uses| uses.handlers),
                timeout(LINGER, stopped(|_| true))
            );
            self.stops.event_link.cancel();
        };
        let release = async {
            net.migration().keep_only(overlapping.values().copied());
            succession.stop_exclusive.cancel();
            tokio::join!(each_pod, shared_parts, api_stopped.cancelled());
            succession.flushed().await;
            self.stops.socket_links.cancel();
            report(HandoverStep::Released);
        };
        self.manager.links.close();
        let _ = tokio::join!(
            release,
            gateway.shutdown(DRAIN_MAX),
            self.node_ports.shutdown(DRAIN_MAX),
            timeout(DRAIN_MAX, self.manager.links.wait()),
        );
        succession.stop_overlapping.cancel();
        self.manager.tasks.close();
        let _ = timeout(DRAIN_MAX, self.manager.tasks.wait()).await;
        self.feeds.cancel();
    }
}
