//! Requests to a resident container, whose workers are commands that take them through `euston:process/server`.

mod exchange;
pub(crate) mod headers;
mod response;
pub(crate) mod spool;
mod state;
mod throughput;
mod worker;

pub(crate) use response::Flow;
pub(crate) use worker::Worker;

use crate::container::Shared;
use crate::error::HandleError;
use crate::exit::{CODE_KILLED, Exit, ExitReason};
use crate::http::body::Body;
use crate::http::gate::Origin;
use crate::http::serve::{HandlerStart, with_authority};
use exchange::{Exchange, Queued};
use parking_lot::Mutex;
use spool::{Disk, Filled, Spool};
use state::State;
use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// The port that a container's [`Process`](crate::process::Process) records when all workers listen.
pub(crate) const ALL_PORTS: u16 = 0;
/// Deadlines within this time share one scan of the exchanges.
const SCAN_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// Added to the request timeout, so that a worker can react to a cancellation before it counts as unresponsive.
const REACTION_TIME: Duration = Duration::from_secs(1);

/// The request extension with the client's address.
#[derive(Debug, Clone, Copy)]
pub struct PeerAddress(IpAddr);

impl From<IpAddr> for PeerAddress {
    fn from(ip: IpAddr) -> Self {
        Self(ip)
    }
}

/// The settings of a container whose image [is resident](crate::ImageInfo::is_resident).
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct ResidentSpec {
    /// Its sandboxes.
    pub workers: NonZeroUsize,
    /// The port that they are told.
    pub port: u16,
}

impl Default for ResidentSpec {
    fn default() -> Self {
        Self {
            workers: NonZeroUsize::MIN,
            port: 80,
        }
    }
}

/// What the workers of a container share with its callers.
pub(crate) struct Resident {
    pub(crate) spec: ResidentSpec,
    pub(crate) sandboxes: TaskTracker,
    state: Mutex<State>,
    /// Workers that have not called `listen`.
    starting: AtomicUsize,
    next_index: AtomicUsize,
    /// The exits of workers so far.
    exits: Mutex<Vec<Exit>>,
    earlier_deadline: Notify,
    disk: Option<Arc<Disk>>,
}

impl Resident {
    pub(crate) fn new(spec: ResidentSpec, disk: Option<Arc<Disk>>) -> Arc<Self> {
        let sandboxes = TaskTracker::new();
        sandboxes.close();
        Arc::new(Self {
            spec,
            sandboxes,
            state: Mutex::default(),
            starting: spec.workers.get().into(),
            next_index: AtomicUsize::default(),
            exits: Mutex::default(),
            earlier_deadline: Notify::new(),
            disk,
        })
    }

    /// Starts to buffer a body.
    pub(crate) fn spool(&self, shared: &Shared, body: Body) -> (Body, Filled) {
        let spool = Spool {
            runtime: shared.host.threads.handle().clone(),
            memory: shared.host.read_ahead.clone(),
            tenant: shared.cpu.tenant.clone(),
            disk: self.disk.clone(),
        };
        spool.start(body)
    }

    /// A different number for each worker; `None` if there is only one.
    pub(crate) fn take_index(&self) -> Option<usize> {
        (self.spec.workers.get() > 1).then(|| self.next_index.fetch_add(1, Ordering::Relaxed))
    }

    pub(crate) fn is_starting(&self) -> bool {
        self.starting.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn queued(&self) -> usize {
        self.state.lock().queued()
    }

    pub(crate) fn is_occupied(&self) -> bool {
        self.state.lock().is_occupied()
    }

    /// Records a worker's exit, and returns the container's if that follows. After the stop signal, each worker may finish.
    pub(crate) fn record_exit(&self, exit: Exit, is_stopping: bool) -> Option<Exit> {
        let mut exits = self.exits.lock();
        exits.push(exit);
        let is_over = !is_stopping || exits.len() == self.spec.workers.get();
        let worst = exits.iter().max_by_key(|exit| exit.code);
        worst.filter(|_| is_over).cloned()
    }

    /// Fails all open and later requests.
    pub(crate) fn close(&self, exit: &Exit) {
        self.state.lock().close(&match &exit.reason {
            ExitReason::Stopped => HandleError::Stopped,
            ExitReason::OomKilled => HandleError::OutOfMemory(exit.message.clone()),
            ExitReason::Trap(what) => HandleError::Trap(what.clone()),
            ExitReason::Completed | ExitReason::Error => {
                HandleError::BadResponse(format!("the process ended with {exit}"))
            }
        });
    }

    /// Enforces the deadlines. Returns if a worker is unresponsive.
    pub(crate) async fn supervise(&self, shared: &Shared) -> Exit {
        let late = HandleError::Timeout(shared.request_timeout);
        let patience = shared.request_timeout.saturating_add(REACTION_TIME);
        loop {
            let (now, is_paused) = (Instant::now(), !shared.cpu.may_run());
            let scan = self.state.lock().scan(now, &late, patience, is_paused);
            for _ in 0..scan.timed_out {
                shared.note(&late.to_string());
            }
            if scan.is_unresponsive {
                let message = format!(
                    "the process took no request for longer than the request timeout of {:?}",
                    shared.request_timeout
                );
                shared.note(&message);
                return Exit::stopped(CODE_KILLED, message);
            }
            let changed = self.earlier_deadline.notified();
            match scan.next {
                Some(next) => {
                    let _ =
                        tokio::time::timeout_at(next.max(now + SCAN_INTERVAL_MIN), changed).await;
                }
                None => changed.await,
            }
        }
    }
}

/// Queues a request for the workers. `token` keeps the container from ending meanwhile.
pub(crate) async fn handle(
    shared: &Arc<Shared>,
    resident: &Resident,
    token: TaskTrackerToken,
    request: http::Request<Body>,
    origin: Origin,
    deadline: Instant,
) -> Result<http::Response<Body>, HandleError> {
    let mut request = with_authority(request)?;
    let observer = HandlerStart::take(&mut request);
    let admitted = shared.unless_killed(shared.gate.enter(shared, origin, deadline));
    let (entered, start) = admitted.await.ok_or(HandleError::Stopped)??;
    let (head, body) = request.into_parts();
    let (writer, reader) = response::channel(shared, &head.method);
    let exchange = Exchange::new(&head, body, writer, origin, deadline, (entered, token));
    let queued = Queued {
        head,
        observer,
        start,
    };
    // Under an explicit limit, the start permits also tell the gate whether the workers lack CPU time.
    let may_batch = !shared.gate.is_explicit();
    let pushed = resident.state.lock().push(exchange, queued, may_batch);
    let (id, is_earliest) = pushed.ok_or(HandleError::Stopped)?;
    if is_earliest {
        resident.earlier_deadline.notify_one();
    }
    let waiting = Waiting(resident, id);
    let response = reader.response(resident).await;
    std::mem::forget(waiting);
    response
}

/// Removes a request from the queue if its client leaves.
struct Waiting<'a>(&'a Resident, u32);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.state.lock().withdraw(self.1);
    }
}
