//! Combines concurrent calls into batches, which share the cost of an HTTP request.
//!
//! Each lane has one batch in flight, and calls that arrive meanwhile form the next one. A batch is
//! answered as a whole, so only calls that wait for the same event on the server share a lane.
//!
//! A lane's task runs on its callers' runtime, and lets their runnable tasks go first. Batches thus
//! grow with the load, an idle node adds no delay, and a posted batch changes threads once in each direction.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use euston_api::keyvalue::{BATCH_CALLS_MAX, Batch, BatchCall, CALL_BYTES_MAX};
use euston_shares::Permit;
use parking_lot::Mutex;
use tokio::runtime::{self, Handle};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::links::Links;
use super::request::{self, BatchedResult, Failure};

/// Larger calls get a request of their own, so that a full batch is about as large as the largest call.
pub(super) const BATCHED_BYTES_MAX: usize = CALL_BYTES_MAX / BATCH_CALLS_MAX;
/// The longest that a batch waits for the previous one, if the server is slow or distant.
pub(super) const DELAY_MAX: Duration = Duration::from_millis(5);
/// The longest that a batch is held back because it keeps growing.
const GROWTH_MAX: Duration = Duration::from_millis(1);
/// How long no batches are sent after one was rejected, as by a server of an earlier release.
pub(super) const SUSPENSION: Duration = Duration::from_secs(60);

#[derive(Clone, PartialEq, Eq, Hash)]
struct Lane {
    /// Guests with a low priority have their own runtime, on which other guests must not depend.
    runtime: runtime::Id,
    /// For writes, their namespace: the server commits each namespace's writes in one transaction.
    /// All reads wait for one barrier.
    writes_to: Option<String>,
}

pub(super) struct Batcher {
    client: kube::Client,
    /// The runtime of the client's connection.
    runtime: Handle,
    pub(super) links: OnceLock<Arc<Links>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The queues of the active lanes. Each has a task, which removes it when it is empty.
    queues: HashMap<Lane, Vec<(BatchCall, Caller)>>,
    suspended_until: Option<Instant>,
}

struct Caller {
    reply: oneshot::Sender<BatchedResult>,
    /// Bounds the queues and the batches in flight, even if callers stop waiting.
    _slot: Arc<Permit>,
}

impl Batcher {
    pub(super) fn new(client: kube::Client) -> Arc<Self> {
        Arc::new(Self {
            client,
            runtime: Handle::current(),
            links: OnceLock::new(),
            state: Mutex::default(),
        })
    }

    /// Sends a call in the next batch of its lane, if it can be batched.
    pub(super) async fn send(
        self: &Arc<Self>,
        call: &BatchCall,
        reads: bool,
        slot: &Arc<Permit>,
    ) -> BatchedResult {
        let result = self.enqueue(call, reads, slot)?.await;
        result.unwrap_or_else(|_| Some(Err(stopping())))
    }

    fn enqueue(
        self: &Arc<Self>,
        call: &BatchCall,
        reads: bool,
        slot: &Arc<Permit>,
    ) -> Option<oneshot::Receiver<BatchedResult>> {
        if call.call.len() > BATCHED_BYTES_MAX {
            return None;
        }
        let lane = Lane {
            runtime: Handle::current().id(),
            writes_to: (!reads).then(|| call.namespace.clone()),
        };
        let (reply, result) = oneshot::channel();
        let _slot = slot.clone();
        let queued = (call.clone(), Caller { reply, _slot });
        let mut state = self.state.lock();
        state.suspended_until.take_if(|end| *end <= Instant::now());
        if state.suspended_until.is_some() {
            return None;
        }
        match state.queues.entry(lane) {
            Entry::Occupied(mut queue) => queue.get_mut().push(queued),
            Entry::Vacant(queue) => {
                let lane = queue.key().clone();
                queue.insert(vec![queued]);
                drop(state);
                tokio::spawn(self.clone().run(lane));
            }
        }
        Some(result)
    }

    async fn run(self: Arc<Self>, lane: Lane) {
        loop {
            self.let_grow(&lane).await;
            let Some((calls, callers)) = self.next_batch(&lane) else {
                return;
            };
            let reads = lane.writes_to.is_none();
            let mut exchange = Box::pin(self.clone().exchange(Batch { calls }, reads, callers));
            let result = tokio::time::timeout(DELAY_MAX, &mut exchange).await;
            if result.is_err() {
                tokio::spawn(exchange);
            }
        }
    }

    /// Lets the runnable tasks go first, for as long as they add calls. A batch costs as much CPU time as several guests' requests.
    async fn let_grow(&self, lane: &Lane) {
        let queued = || self.state.lock().queues.get(lane).map_or(0, Vec::len);
        let (mut before, until) = (queued(), Instant::now() + GROWTH_MAX);
        loop {
            tokio::task::yield_now().await;
            let now = queued();
            if now == before || now >= BATCH_CALLS_MAX || Instant::now() >= until {
                return;
            }
            before = now;
        }
    }

    /// Takes the calls whose callers still wait. If there are none, the lane becomes idle.
    fn next_batch(&self, lane: &Lane) -> Option<(Vec<BatchCall>, Vec<Caller>)> {
        let queues = &mut self.state.lock().queues;
        let queue = queues.get_mut(lane)?;
        queue.retain(|(_, caller)| !caller.reply.is_closed());
        if queue.is_empty() {
            queues.remove(lane);
            return None;
        }
        let count = queue.len().min(BATCH_CALLS_MAX);
        Some(queue.drain(..count).unzip())
    }

    async fn transmit(
        self: Arc<Self>,
        batch: Batch,
        reads: bool,
    ) -> Result<Vec<BatchedResult>, Failure> {
        if let Some(links) = self.links.get().filter(|_| reads)
            && let Some(results) = links.read(&batch).await
        {
            return Ok(results);
        }
        let runtime = self.runtime.clone();
        let response = runtime.spawn(async move { request::send_batch(&self.client, batch).await });
        response.await.unwrap_or_else(|_| Err(stopping()))
    }

    async fn exchange(self: Arc<Self>, batch: Batch, reads: bool, callers: Vec<Caller>) {
        let results = match self.clone().transmit(batch, reads).await {
            Ok(results) => results,
            Err(Failure::Rejected(why)) => {
                tracing::debug!(why, "the API server rejected a batch of bucket calls");
                self.state.lock().suspended_until = Some(Instant::now() + SUSPENSION);
                vec![None; callers.len()]
            }
            Err(failure) => vec![Some(Err(failure)); callers.len()],
        };
        for (caller, result) in callers.into_iter().zip(results) {
            // The caller may have stopped waiting.
            let _ = caller.reply.send(result);
        }
    }
}

fn stopping() -> Failure {
    Failure::Unknown("the node is stopping".to_owned())
}
