//! The server's side: receives heartbeats from agents and other servers, and forwards them to the
//! leader.

#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use euston_tls::{HttpsClient, PeerIdentity};
use http::header;
use http_body_util::{BodyExt, Full, Limited};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use crate::stream::{self, LINE_PATH, LINE_PROTOCOL};
use crate::{
    BEAT_PATH, BREAK_PATH, FailureDetector, HeartbeatConfig, HeartbeatResponse, ProbeResult,
    RELAY_PATH, REQUEST_TIMEOUT, SweepResult, probe,
};

/// Heartbeats that may wait for the next round: several from each of 5,000 nodes. Further ones are
/// rejected, and the agent tries another server.
const QUEUE_MAX: usize = 16_384;
/// How long a round collects heartbeats. With 5,000 nodes a hundred arrive in this time, and share
/// one leadership confirmation. It shortens the usable lease by as much.
const GATHER: Duration = Duration::from_millis(10);
/// The most heartbeats in one round; the rest wait for the next.
const ROUND_MAX: usize = 8192;
/// Rounds in flight: one per [`GATHER`] at a latency of 2.5 s. Beyond that, heartbeats wait and rounds grow larger.
const ROUNDS_MAX: usize = 256;
/// How often a round in flight checks whether the leader has changed.
const LEADER_CHECK: Duration = Duration::from_millis(50);
/// Open heartbeat streams: enough for 5,000 nodes, some of which are reconnecting. Further nodes
/// send single requests instead.
const LINES_MAX: usize = 8192;
/// The idle timeout of a heartbeat stream. Its node counts as lost long before.
const LINE_SILENT: Duration = Duration::from_secs(30);
/// The size limit of a relayed round, with names of 253 bytes.
const BODY_BYTES_MAX: usize = 4 << 20;
/// The size limit of the response to it.
const ANSWER_BYTES_MAX: usize = 1024;

const NODES: &str = "system:nodes";
const NODE_PREFIX: &str = "system:node:";
const MASTERS: &str = "system:masters";

/// The servers' Raft group, as heartbeats use it.
#[async_trait]
pub trait Group: Send + Sync + 'static {
    /// The term in which this server leads, as far as it knows.
    fn leads(&self) -> Option<u64>;
    /// The API URL of the leader, if that is another server.
    fn leader_url(&self) -> Option<String>;
    /// Whether it has no other members, as of the last call of [`Group::confirm`] or later.
    fn is_alone(&self) -> bool;
    /// Confirms leadership with a quorum. If this server leads in the same term before and after
    /// the call, it was the leader when the call began.
    ///
    /// # Errors
    /// Why the group did not respond.
    async fn confirm(&self) -> Result<(), String>;
    /// Whether every server waits for a pod's [`FencingDelay`](crate::FencingDelay) when it leads. Older versions do not.
    fn honours_fencing_delays(&self) -> bool {
        true
    }
}

/// Whether a node has suspended its fenced pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fence {
    /// It has.
    Certain,
    /// Not before that time has passed.
    In(Duration),
    /// This server cannot tell: it is not the leader, or the group does not respond.
    Unknown,
}

/// The heartbeat service. Clones share its state.
#[derive(Clone)]
pub struct HeartbeatService(Arc<Inner>);

/// The server's heartbeat queue is full. Another server may have capacity.
#[derive(Debug)]
pub struct Busy;

struct Inner {
    group: Arc<dyn Group>,
    terms: HeartbeatConfig,
    others: Option<HttpsClient>,
    began: Instant,
    /// The ledger of this server's current or last term as leader.
    ledger: Mutex<Option<(u64, FailureDetector)>>,
    queue: mpsc::Sender<DetectorInput>,
    lines: Arc<Semaphore>,
}

/// An event to forward to the leader.
enum DetectorInput {
    /// A node's heartbeat, and the channel for its lease.
    Beat(String, oneshot::Sender<Option<HeartbeatResponse>>),
    /// A node's heartbeat stream broke.
    Break(String),
}

impl fmt::Debug for HeartbeatService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("HeartbeatService")
            .field(&self.0.terms)
            .finish()
    }
}

impl HeartbeatService {
    /// Starts the service. `others` is the client for calling other servers, with a server's
    /// identity; `None` if there can be none.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn start(
        group: Arc<dyn Group>,
        terms: HeartbeatConfig,
        others: Option<HttpsClient>,
    ) -> Self {
        let (queue, beats) = mpsc::channel(QUEUE_MAX);
        let service = Self(Arc::new(Inner {
            group,
            terms,
            others,
            began: Instant::now(),
            ledger: Mutex::new(None),
            queue,
            lines: Arc::new(Semaphore::new(LINES_MAX)),
        }));
        // Ends with the last handle, which holds the sender.
        tokio::spawn(run(Arc::downgrade(&service.0), beats));
        service
    }

    /// The routes for agents and other servers. They read `euston_tls::PeerIdentity` from the requests' extensions.
    pub fn router(&self) -> Router {
        Router::new()
            .route(BEAT_PATH, post(beat))
            .route(LINE_PATH, get(open_line))
            .route(RELAY_PATH, post(relayed))
            .route(BREAK_PATH, post(relayed_breaks))
            .with_state(self.clone())
    }

    /// Works on the ledger, if this server leads.
    fn ledger<T>(&self, work: impl FnOnce(&mut FailureDetector, Duration) -> T) -> Option<T> {
        let term = self.0.group.leads()?;
        let now = self.0.began.elapsed();
        let mut ledger = self.0.ledger.lock();
        match &mut *ledger {
            Some((known, ledger)) if *known == term => Some(work(ledger, now)),
            ledger => {
                // It may have been the only server before this process started.
                let alone = ledger.as_ref().map_or(Duration::ZERO, |(_, l)| l.alone());
                let (_, new) =
                    ledger.insert((term, FailureDetector::new(self.0.terms, now, alone)));
                Some(work(new, now))
            }
        }
    }

    /// Handles a heartbeat and returns the leader's lease; `None` if the leader grants none or does
    /// not respond.
    ///
    /// # Errors
    /// The queue is full.
    pub async fn hear(&self, node: String) -> Result<Option<HeartbeatResponse>, Busy> {
        let (answer, granted) = oneshot::channel();
        let news = DetectorInput::Beat(node, answer);
        self.0.queue.try_send(news).map_err(|_| Busy)?;
        Ok(granted.await.ok().flatten())
    }

    /// Call this when the server is elected. Unknown nodes then count as fenced one lease after the
    /// election; without the call, one lease after the ledger is first used.
    pub fn lead(&self) {
        self.ledger(|_, _| {});
    }

    /// Starts expecting heartbeats from a node.
    pub fn expect(&self, node: &str) {
        self.ledger(|ledger, now| ledger.expect(node, now));
    }

    /// Stops tracking a node that was deleted.
    pub fn forget(&self, node: &str) {
        self.ledger(|ledger, _| ledger.forget(node));
    }

    /// Checks all nodes. Call it every [`SWEEP`](crate::SWEEP).
    pub fn sweep(&self) -> SweepResult {
        let judged = self.ledger(|ledger, now| ledger.sweep(now));
        judged.unwrap_or_default()
    }

    /// Records the result of a [TCP probe](crate::probe_agent()) of a late node.
    pub fn record_probe(&self, node: &str, answer: ProbeResult) {
        self.ledger(|ledger, now| ledger.record_probe(node, answer, now));
    }

    /// How long a [TCP probe](crate::tcp_probe) of the node may take.
    pub fn probe_timeout(&self, node: &str) -> Duration {
        let timeout = self.ledger(|ledger, _| ledger.probe_timeout(node));
        timeout.unwrap_or(probe::TIMEOUT)
    }

    /// The node's share of the [`FencingDelay`](crate::FencingDelay) of its pods. `None` if no delay may be recorded:
    /// this server does not lead, or another one would ignore it.
    pub fn fencing_delay(&self, node: &str) -> Option<Duration> {
        if !self.0.group.honours_fencing_delays() {
            return None;
        }
        let lease = match self.0.group.is_alone() {
            true => self.0.terms.lone_lease,
            false => self.0.terms.lease,
        };
        self.ledger(|ledger, _| ledger.fencing_delay(node, lease))
    }

    /// Whether the node is silent; `None` where this server cannot tell.
    pub fn is_silent(&self, node: &str) -> Option<bool> {
        self.ledger(|ledger, _| ledger.is_silent(node)).flatten()
    }

    /// Whether most nodes are late at once, in which case their pods should not be replaced.
    pub fn is_doubtful(&self) -> bool {
        self.ledger(|ledger, _| ledger.is_doubtful())
            .unwrap_or(true)
    }

    /// Whether the node has suspended its fenced pods. A caller that then removes a pod must have
    /// read it before this call, and must make the removal conditional on the pod being unchanged.
    pub async fn fence(&self, node: &str) -> Fence {
        self.fence_with_delay(node, Duration::ZERO).await
    }

    /// The same for a pod with a [`FencingDelay`](crate::FencingDelay).
    pub async fn fence_with_delay(&self, node: &str, delay: Duration) -> Fence {
        let term = self.0.group.leads();
        match self.ledger(|ledger, now| ledger.fenced_with_delay_in(node, delay, now)) {
            None => return Fence::Unknown,
            Some(left) if !left.is_zero() => return Fence::In(left),
            Some(_) => {}
        }
        let confirmed = tokio::time::timeout(REQUEST_TIMEOUT, self.0.group.confirm()).await;
        if matches!(confirmed, Ok(Ok(()))) && self.0.group.leads() == term {
            Fence::Certain
        } else {
            Fence::Unknown
        }
    }

    /// Records heartbeats as the leader, and grants a lease. `None` if this server is not the
    /// leader or cannot confirm that it is.
    async fn take(&self, nodes: &[String]) -> Option<HeartbeatResponse> {
        let term = self.0.group.leads();
        let noted = self.ledger(|ledger, now| {
            for node in nodes {
                if ledger.heard(node, now) {
                    tracing::info!(%node, "a node has resumed its heartbeats");
                }
            }
        });
        // Record before confirming, never after: the leader counts the lease from the time recorded
        // here.
        noted?;
        let began = Instant::now();
        self.0.group.confirm().await.ok()?;
        let took = began.elapsed();
        self.ledger(|ledger, _| nodes.iter().for_each(|node| ledger.confirmed(node, took)));
        let lease = if self.0.group.is_alone() {
            self.ledger(FailureDetector::note_alone)?;
            self.0.terms.lone_lease
        } else {
            self.0.terms.lease
        };
        let lease_millis = u64::try_from(lease.as_millis()).unwrap_or(u64::MAX);
        (self.0.group.leads() == term).then_some(HeartbeatResponse { lease_millis })
    }

    /// Records as the leader that these nodes' heartbeat streams broke.
    fn note_breaks(&self, nodes: &[String]) {
        self.ledger(|ledger, _| nodes.iter().for_each(|node| ledger.broke(node)));
    }

    /// Sends node names to the leader, and returns its response.
    async fn pass_on(&self, path: &str, nodes: &[String]) -> Result<Bytes, String> {
        let url = self.0.group.leader_url().ok_or("no server leads")?;
        let others = self.0.others.as_ref().ok_or("no other server is known")?;
        let body = serde_json::to_vec(nodes).map_err(|e| e.to_string())?;
        let request = http::Request::post(format!("{}{path}", url.trim_end_matches('/')))
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(
                Full::new(Bytes::from(body))
                    .map_err(|never| match never {})
                    .boxed_unsync(),
            )
            .map_err(|e| e.to_string())?;
        let answer = others.send(request).await;
        let answer = answer.map_err(|e| e.to_string())?;
        if answer.status() != StatusCode::OK {
            return Err(format!("{url} answered {}", answer.status()));
        }
        let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect();
        let body = body.await.map_err(|e| e.to_string())?;
        Ok(body.to_bytes())
    }

    /// Forwards one batch of events to the leader.
    async fn round(&self, news: Vec<DetectorInput>) {
        let (mut nodes, mut breaks, mut waiting) = (HashSet::new(), HashSet::new(), Vec::new());
        for news in news {
            match news {
                DetectorInput::Beat(node, answer) => {
                    nodes.insert(node);
                    waiting.push(answer);
                }
                DetectorInput::Break(node) => {
                    breaks.insert(node);
                }
            }
        }
        let (nodes, breaks) = (nodes.into_iter().collect(), breaks.into_iter().collect());
        tokio::join!(self.beats(nodes, waiting), self.breaks(breaks));
    }

    /// Runs a request to the leader. `None` if it times out or the leader changes: a request to a dead leader must not
    /// keep its heartbeats from the next one.
    async fn under_this_leader<T>(&self, request: impl Future<Output = T>) -> Option<T> {
        let leader = || (self.0.group.leads(), self.0.group.leader_url());
        let before = leader();
        let changed = async {
            while leader() == before {
                tokio::time::sleep(LEADER_CHECK).await;
            }
        };
        tokio::select! {
            biased;
            done = tokio::time::timeout(REQUEST_TIMEOUT, request) => done.ok(),
            () = changed => None,
        }
    }

    async fn beats(
        &self,
        nodes: Vec<String>,
        waiting: Vec<oneshot::Sender<Option<HeartbeatResponse>>>,
    ) {
        if nodes.is_empty() {
            return;
        }
        let round = async {
            if self.0.group.leads().is_some() {
                return Ok(self.take(&nodes).await);
            }
            let answer = self.pass_on(RELAY_PATH, &nodes).await?;
            let granted: HeartbeatResponse =
                serde_json::from_slice(&answer).map_err(|e| e.to_string())?;
            Ok::<_, String>(Some(granted))
        };
        let granted = match self.under_this_leader(round).await {
            Some(Ok(granted)) => granted,
            Some(Err(why)) => {
                tracing::debug!(%why, "heartbeats could not be passed on");
                None
            }
            None => None,
        };
        for answer in waiting {
            // Fails if the agent has moved to another server.
            let _ = answer.send(granted);
        }
    }

    async fn breaks(&self, nodes: Vec<String>) {
        if nodes.is_empty() {
            return;
        }
        if self.0.group.leads().is_some() {
            return self.note_breaks(&nodes);
        }
        let told = self.under_this_leader(self.pass_on(BREAK_PATH, &nodes));
        if let Some(Err(why)) = told.await {
            // The leader then detects them by their missing heartbeats.
            tracing::debug!(%why, "that nodes' lines broke could not be passed on");
        }
    }
}

/// Batches heartbeats into rounds.
async fn run(service: Weak<Inner>, mut beats: mpsc::Receiver<DetectorInput>) {
    let rounds = Arc::new(Semaphore::new(ROUNDS_MAX));
    loop {
        let Ok(permit) = rounds.clone().acquire_owned().await else {
            return;
        };
        let Some(first) = beats.recv().await else {
            return;
        };
        tokio::time::sleep(GATHER).await;
        let mut round = vec![first];
        while round.len() < ROUND_MAX
            && let Ok(beat) = beats.try_recv()
        {
            round.push(beat);
        }
        let Some(service) = service.upgrade().map(HeartbeatService) else {
            return;
        };
        tokio::spawn(async move {
            service.round(round).await;
            drop(permit);
        });
    }
}

fn refusal(status: StatusCode, why: &str) -> Response {
    (status, format!("{why}\n")).into_response()
}

/// The node that the client certificate names; `None` for any other client.
fn node_of(request: &Request) -> Option<String> {
    let peer = request.extensions().get::<PeerIdentity>();
    let node = peer
        .filter(|peer| peer.organizations.iter().any(|o| o == NODES))
        .and_then(|peer| peer.common_name.strip_prefix(NODE_PREFIX));
    node.map(str::to_owned)
}

fn no_node() -> Response {
    let why = "only nodes have a heartbeat; it takes a certificate of a node";
    refusal(StatusCode::FORBIDDEN, why)
}

/// An agent's heartbeat.
async fn beat(State(service): State<HeartbeatService>, request: Request) -> Response {
    let Some(node) = node_of(&request) else {
        return no_node();
    };
    match service.hear(node).await {
        Ok(Some(granted)) => Json(granted).into_response(),
        Ok(None) => refusal(
            StatusCode::SERVICE_UNAVAILABLE,
            "the group of servers has no leader that answers; ask another server, or again",
        ),
        Err(Busy) => refusal(
            StatusCode::TOO_MANY_REQUESTS,
            "too many heartbeats wait here; ask another server",
        ),
    }
}

/// Opens an agent's heartbeat stream.
async fn open_line(State(service): State<HeartbeatService>, mut request: Request) -> Response {
    let Some(node) = node_of(&request) else {
        return no_node();
    };
    let asked = request.headers().get(header::UPGRADE);
    let known = asked.is_some_and(|asked| asked == LINE_PROTOCOL);
    let upgrade = request.extensions_mut().remove::<OnUpgrade>();
    let Some(upgrade) = upgrade.filter(|_| known) else {
        let why = format!("this needs HTTP/1.1 and an upgrade to {LINE_PROTOCOL}");
        return refusal(StatusCode::UPGRADE_REQUIRED, &why);
    };
    let Ok(place) = service.0.lines.clone().try_acquire_owned() else {
        let why = "this server has too many heartbeat connections; use another server";
        return refusal(StatusCode::TOO_MANY_REQUESTS, why);
    };
    let service = Arc::downgrade(&service.0);
    tokio::spawn(async move {
        match tokio::time::timeout(REQUEST_TIMEOUT, upgrade).await {
            Ok(Ok(upgraded)) => attend(service, node, TokioIo::new(upgraded)).await,
            Ok(Err(error)) => tracing::debug!(%node, %error, "a heartbeat connection failed"),
            Err(_) => tracing::debug!(%node, "the upgrade of a heartbeat connection timed out"),
        }
        drop(place);
    });
    let upgraded = [
        (header::CONNECTION, "upgrade"),
        (header::UPGRADE, LINE_PROTOCOL),
    ];
    (StatusCode::SWITCHING_PROTOCOLS, upgraded).into_response()
}

/// Serves a node's heartbeat stream until it breaks or the service is dropped.
async fn attend(service: Weak<Inner>, node: String, mut line: impl AsyncRead + AsyncWrite + Unpin) {
    while let Ok(true) = tokio::time::timeout(LINE_SILENT, stream::beaten(&mut line)).await {
        let Some(service) = service.upgrade().map(HeartbeatService) else {
            return;
        };
        // If the queue is full, the agent gets no lease and tries another server.
        let granted = service.hear(node.clone()).await.ok().flatten();
        let lease = granted.map(|granted| Duration::from_millis(granted.lease_millis));
        let told = tokio::time::timeout(REQUEST_TIMEOUT, stream::grant(&mut line, lease)).await;
        if told != Ok(true) {
            break;
        }
    }
    if let Some(service) = service.upgrade() {
        // If the queue is full, the node is detected by its missing heartbeats.
        let _ = service.queue.try_send(DetectorInput::Break(node));
    }
}

/// The names in a request of another server.
async fn names(request: Request) -> Result<Vec<String>, Response> {
    let peer = request.extensions().get::<PeerIdentity>();
    if !peer.is_some_and(|peer| peer.organizations.iter().any(|o| o == MASTERS)) {
        let why = "only servers may forward heartbeats";
        return Err(refusal(StatusCode::FORBIDDEN, why));
    }
    let body = Limited::new(request.into_body(), BODY_BYTES_MAX).collect();
    match tokio::time::timeout(REQUEST_TIMEOUT, body).await {
        Ok(Ok(body)) => serde_json::from_slice(&body.to_bytes())
            .map_err(|error| refusal(StatusCode::BAD_REQUEST, &error.to_string())),
        _ => Err(refusal(
            StatusCode::BAD_REQUEST,
            "cannot read the request body",
        )),
    }
}

/// Heartbeats that another server relays.
async fn relayed(State(service): State<HeartbeatService>, request: Request) -> Response {
    let nodes = match names(request).await {
        Ok(nodes) => nodes,
        Err(refusal) => return refusal,
    };
    match service.take(&nodes).await {
        Some(granted) => Json(granted).into_response(),
        None => refusal(
            StatusCode::SERVICE_UNAVAILABLE,
            "this server is not the leader, or cannot confirm that it is",
        ),
    }
}

/// Nodes whose heartbeat streams to another server broke.
async fn relayed_breaks(State(service): State<HeartbeatService>, request: Request) -> Response {
    match names(request).await {
        Ok(nodes) => {
            service.note_breaks(&nodes);
            StatusCode::OK.into_response()
        }
        Err(refusal) => refusal,
    }
}
