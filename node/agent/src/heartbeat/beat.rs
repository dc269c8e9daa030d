//! Sends the heartbeats: over a persistent stream to one server, and as requests to the others when that one is slow.

use super::HeartbeatClient;
use crate::config::{AgentConfig, Heartbeat};
use crate::health::Health;
use bytes::Bytes;
use euston_client::SERVER_NAME;
use euston_heartbeat::{BEAT_PATH, BootInstant, EVERY, HeartbeatResponse, HeartbeatStream, Hedger};
use euston_network::ServiceTable;
use euston_tls::HttpsClient;
use http::Request;
use http_body_util::{BodyExt, Empty, Limited};
use parking_lot::Mutex;
use std::io;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Without a lease for this long, plus twice the recent latency, the node is offline. Longer than an election on a healthy
/// network, and than the first heartbeat at a round trip of 300 ms.
const OFFLINE_AFTER: Duration = Duration::from_secs(3);
/// The same for the first heartbeat after another process of the node, whose clients wait until the checkpoint is restored.
const SUCCESSOR_OFFLINE_AFTER: Duration = Duration::from_millis(600);
/// Without a lease for this long, requests use new connections: TCP is slow to notice that a path works again.
const RECONNECT_AFTER: Duration = Duration::from_secs(2);
/// Between two attempts to open a stream. Requests work as well, at a higher cost.
const STREAM_RETRY: Duration = Duration::from_secs(2);
/// For one attempt.
const STREAM_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest response to a heartbeat.
const RESPONSE_BYTES_MAX: usize = 1024;

/// A dedicated heartbeat thread, shared by all agents of this process, so that brief load on other
/// threads does not look like a lost node. `None` if the thread cannot be started.
fn thread() -> Option<&'static Handle> {
    static THREAD: OnceLock<Option<Handle>> = OnceLock::new();
    let begin = || {
        let (tell, begun) = std::sync::mpsc::channel();
        let work = move || {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            // The caller is waiting for the handle.
            let _ = tell.send(runtime.handle().clone());
            runtime.block_on(std::future::pending::<io::Result<()>>())
        };
        let thread = std::thread::Builder::new().name("heartbeats".to_owned());
        thread.spawn(work).ok()?;
        begun.recv().ok()
    };
    THREAD.get_or_init(begin).as_ref()
}

/// What the heartbeat task reads and updates.
pub(crate) struct HeartbeatTask {
    pub(crate) config: Arc<AgentConfig>,
    pub(crate) heartbeat: Arc<HeartbeatClient>,
    pub(crate) health: watch::Sender<Health>,
    pub(crate) table: Arc<ServiceTable>,
    /// Whether this process follows another one directly.
    pub(crate) is_successor: bool,
}

/// Sends heartbeats until `stop`, which must come after the pods have drained: fenced pods need the lease for that.
pub(crate) async fn keep(task: HeartbeatTask, stop: CancellationToken) {
    let Some(heartbeat) = task.config.heartbeat.clone() else {
        return;
    };
    let work = stop.run_until_cancelled_owned(async move { run(&task, heartbeat).await });
    let Some(thread) = thread() else {
        tracing::warn!("cannot start a dedicated heartbeat thread; heartbeats may be delayed");
        work.await;
        return;
    };
    if let Err(error) = AbortOnDropHandle::new(thread.spawn(work)).await {
        tracing::error!(%error, "the node has stopped sending heartbeats");
    }
}

async fn run(task: &HeartbeatTask, mut heartbeat: Heartbeat) {
    let mut hedger = Hedger::default();
    let mut connections = Connections::default();
    let mut first = task.is_successor.then_some(SUCCESSOR_OFFLINE_AFTER);
    loop {
        if heartbeat.identity.has_changed().unwrap_or(false) {
            heartbeat.identity.mark_unchanged();
            connections.client = None;
        }
        let began = Instant::now();
        let offline_at = began + first.take().unwrap_or(OFFLINE_AFTER) + 2 * hedger.latency();
        let grant = {
            let send = |server: &str| connections.send(task, &heartbeat, server, began);
            let mut beat = pin!(hedger.beat(&*heartbeat.servers, BootInstant::now, send));
            match timeout_at(offline_at, &mut beat).await {
                Ok(grant) => grant,
                Err(_) => {
                    set_offline(task, true);
                    beat.await
                }
            }
        };
        if task
            .heartbeat
            .renew(grant.sent, grant.lease, hedger.latency())
        {
            tracing::debug!(server = %grant.server, "connected to the control plane");
            // The servers may have set the node's status to Unknown, so write it again.
            task.health.send_modify(|_| {});
        }
        set_offline(task, false);
        connections.open_stream(&grant.server);
        connections.idle_until(began + EVERY).await;
    }
}

fn set_offline(task: &HeartbeatTask, offline: bool) {
    let state = &task.heartbeat.offline;
    if !state.send_if_modified(|was| std::mem::replace(was, offline) != offline) {
        return;
    }
    task.table.set_offline(offline);
    match offline {
        true => tracing::warn!(
            "the control plane is unavailable; pods keep running, except those that it could replace under the same name"
        ),
        false => tracing::info!("the control plane is available again"),
    }
}

/// The connections to the servers.
#[derive(Default)]
struct Connections {
    /// With the time when it was made.
    client: Option<(HttpsClient, Instant)>,
    /// The stream and its server, between two heartbeats. A heartbeat takes it and puts it back with the response, so a
    /// late response is never mistaken for that of the next heartbeat.
    stream: Arc<Mutex<Option<(String, HeartbeatStream)>>>,
    /// The last attempt to open a stream, and when it began.
    opening: Option<(AbortOnDropHandle<()>, Instant)>,
}

impl Connections {
    /// One request for the heartbeat that was due at `due`.
    fn send(
        &mut self,
        task: &HeartbeatTask,
        heartbeat: &Heartbeat,
        server: &str,
        due: Instant,
    ) -> impl Future<Output = Option<Duration>> + use<> {
        let slot = self.stream.clone();
        let stream = slot.lock().take_if(|(to, _)| to == server);
        let is_stale = |made: Instant| made.max(due).elapsed() >= RECONNECT_AFTER;
        if self.client.as_ref().is_none_or(|(_, made)| is_stale(*made)) {
            self.connect(task, heartbeat);
        }
        let client = self.client.as_ref().map(|(client, _)| client.clone());
        let server = server.to_owned();
        async move {
            if let Some((to, mut stream)) = stream
                && let Ok(lease) = stream.beat().await
            {
                *slot.lock() = Some((to, stream));
                return lease;
            }
            request(&client?, server).await
        }
    }

    fn connect(&mut self, task: &HeartbeatTask, heartbeat: &Heartbeat) {
        // As for the API, so that a load balancer's address need not be in the servers' certificates.
        let identity = heartbeat.identity.borrow();
        match HttpsClient::of_server(&task.config.ca_pem, SERVER_NAME, Some(&identity)) {
            Ok(client) => self.client = Some((client, Instant::now())),
            Err(error) => {
                tracing::error!(%error, "cannot send heartbeats with the node's certificate");
            }
        }
    }

    /// Opens a stream to `server` in the background, unless there is one.
    fn open_stream(&mut self, server: &str) {
        let is_open = matches!(&*self.stream.lock(), Some((to, _)) if to == server);
        let may_retry = |(task, began): &(AbortOnDropHandle<()>, Instant)| {
            task.is_finished() && began.elapsed() >= STREAM_RETRY
        };
        let Some((client, _)) = &self.client else {
            return;
        };
        if is_open || !self.opening.as_ref().is_none_or(may_retry) {
            return;
        }
        let (client, server, slot) = (client.clone(), server.to_owned(), self.stream.clone());
        let task = tokio::spawn(async move {
            match timeout(STREAM_TIMEOUT, HeartbeatStream::open(&client, &server)).await {
                Ok(Ok(stream)) => *slot.lock() = Some((server, stream)),
                Ok(Err(error)) => tracing::debug!(%error, "cannot open a heartbeat stream"),
                Err(_) => tracing::debug!(%server, "opening a heartbeat stream timed out"),
            }
        });
        self.opening = Some((AbortOnDropHandle::new(task), Instant::now()));
    }

    /// Waits until the `next` heartbeat is due or the stream breaks: then another server should hear from the node
    /// immediately.
    async fn idle_until(&mut self, next: Instant) {
        let stream = self.stream.lock().take();
        let Some((to, mut stream)) = stream else {
            return sleep_until(next).await;
        };
        if timeout_at(next, stream.broken()).await.is_err() {
            self.stream.lock().get_or_insert((to, stream));
        }
    }
}

async fn request(client: &HttpsClient, server: String) -> Option<Duration> {
    let body = Empty::<Bytes>::new().map_err(|never| match never {});
    let request = Request::post(format!("{server}{BEAT_PATH}")).body(body.boxed_unsync());
    let response = match client.send(request.ok()?).await {
        Ok(response) if response.status().is_success() => response,
        Ok(response) => {
            tracing::debug!(%server, status = %response.status(), "a heartbeat was refused");
            return None;
        }
        Err(error) => {
            tracing::debug!(%error, "a heartbeat failed");
            return None;
        }
    };
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX);
    let body = body.collect().await.ok()?.to_bytes();
    let granted: HeartbeatResponse = serde_json::from_slice(&body).ok()?;
    Some(Duration::from_millis(granted.lease_millis))
}
