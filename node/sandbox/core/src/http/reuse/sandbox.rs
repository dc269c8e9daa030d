//! One sandbox, from its first request to its end.

use super::Job;
use super::available::{Slot, Warm};
use super::body::{ResponseBody, Source};
use super::open_requests::{self, InFlightRequest, OpenRequests, Verdict};
use crate::admission::Ticket;
use crate::container::Shared;
use crate::cpu::meter::{Inbox, Metered};
use crate::cpu::slice;
use crate::cpu::task::{in_box, watchdog};
use crate::error::HandleError;
use crate::http::IDLE;
use crate::http::body::{Body, BoxError};
use crate::http::gather::Gathered;
use crate::http::serve::{broken_off, refused};
use crate::pool::SlotPermit;
use crate::state::{Guest, Limited};
use futures::stream::{FuturesUnordered, StreamExt};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use tokio::task::coop::has_budget_remaining;
use tokio::time::{Instant, Sleep};
use tokio_util::task::task_tracker::TaskTrackerToken;
use wasmtime::component::Accessor;
use wasmtime_wasi_http::WasiHttpView;
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;
use wasmtime_wasi_http::p3::Request;
use wasmtime_wasi_http::p3::bindings::{Service, ServicePre};

/// How often a store that keeps waking itself is polled before other tasks get the thread. A response with a short body takes three.
const POLLS_MAX: usize = 16;

/// The guest's response, whose body may still be streaming.
type Head = Result<http::Response<HyperOutgoingBody>, HandleError>;

/// State shared by a sandbox, its task and the readers of its responses.
#[derive(Default)]
pub(super) struct SharedState {
    slot: Arc<Slot>,
    ledger: Mutex<OpenRequests>,
    starts: Inbox,
    /// Response bodies that are being read.
    bodies: Mutex<Vec<Arc<Mutex<Source>>>>,
    /// Responses of the poll in progress. They are sent at its end, by when most bodies are complete.
    outbox: Mutex<Vec<(open_requests::Head, http::Response<Gathered<ResponseBody>>)>>,
    /// The guest is blocked or idle, so it can take another request.
    settled: AtomicBool,
    /// A request timed out, so the sandbox gets no more.
    retired: AtomicBool,
    /// Why it terminated early.
    failure: OnceLock<HandleError>,
}

impl SharedState {
    pub(super) fn add_body(&self, answer: &Arc<Mutex<Source>>) {
        self.bodies.lock().push(Arc::clone(answer));
    }

    pub(super) fn remove_body(&self, answer: &Arc<Mutex<Source>>) {
        self.bodies.lock().retain(|one| !Arc::ptr_eq(one, answer));
        self.slot.driver.notify();
    }

    pub(super) fn drop_response(&self) {
        self.ledger.lock().drop_response();
    }

    fn readers(&self) -> usize {
        self.bodies.lock().len()
    }

    /// Collects what the guest has written of the responses in the outbox.
    fn prefetch(&self) {
        for (_, response) in &mut *self.outbox.lock() {
            response.body_mut().prefetch();
        }
    }

    fn send_responses(&self) {
        for (caller, response) in self.outbox.lock().drain(..) {
            let (head, mut body) = response.into_parts();
            body.inner_mut().is_sent = true;
            body.inner_mut().begin_stream(&head.headers);
            // If the caller has just gone away, the response is dropped.
            let _ = caller.send(Ok(http::Response::from_parts(head, body.boxed_unsync())));
        }
    }

    pub(super) fn failure(&self) -> Option<&HandleError> {
        self.failure.get()
    }

    /// Records the failure before the sandbox is dropped. Finished responses stay intact.
    fn fail(&self, shared: &Shared, error: HandleError) {
        if !matches!(error, HandleError::Stopped | HandleError::Busy { .. }) {
            shared.note(&error.to_string());
        }
        let answers = self.bodies.lock().clone();
        for answer in answers {
            answer.lock().settle();
        }
        let _ = self.failure.set(error);
    }
}

/// On drop, unlists the sandbox and fails its waiting requests, however it terminated.
struct Closing<'a> {
    warm: &'a Warm,
    state: &'a SharedState,
}

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        self.state.slot.end(self.warm);
        // Only a panic leaves responses here. They refer to this state.
        self.state.outbox.lock().clear();
        let error = self.state.failure().cloned();
        let error = error.unwrap_or(HandleError::Stopped);
        self.state.ledger.lock().fail(&error);
    }
}

/// What a new sandbox was granted.
pub(super) struct Resources {
    pub(super) room: SlotPermit,
    pub(super) ticket: Option<Ticket>,
}

/// Starts a sandbox with the request `first`. Later requests may share it. If it panics, its pending requests get an error.
pub(super) fn start(
    shared: &Arc<Shared>,
    pre: &ServicePre<Guest>,
    first: Box<Job>,
    resources: Resources,
) {
    let state = Arc::new(SharedState::default());
    let driver = Arc::clone(&state.slot.driver);
    let alive = shared.warm.token();
    let (owned, pre) = (Arc::clone(shared), pre.clone());
    let sandbox = in_box(|| live(owned, pre, state, first, resources, alive));
    driver.start(&shared.cpu, sandbox);
}

async fn live(
    shared: Arc<Shared>,
    pre: ServicePre<Guest>,
    state: Arc<SharedState>,
    first: Box<Job>,
    resources: Resources,
    // Released last, after the sandbox is dropped.
    _alive: TaskTrackerToken,
) {
    let _room = resources.room;
    let _closing = Closing {
        warm: &shared.warm,
        state: &state,
    };
    let Job {
        request,
        pending,
        start,
    } = *first;
    let first = (state.ledger.lock().begin(pending), request);
    let guest = in_box(|| run(&shared, &pre, &state, first, resources.ticket));
    // Dropped before `_closing`, so that callers learn of the termination only after it.
    let mut guest = Metered::boxed(guest, Arc::clone(&shared.cpu))
        .serving(start)
        .with_inbox(state.starts.clone());
    // The guest comes first, because it clears wake-ups that may have been for the others.
    let ended = shared.unless_killed(async {
        tokio::select! {
            biased;
            () = &mut guest => None,
            error = watchdog(watch(&shared, &state)) => Some(error),
        }
    });
    if let Some(error) = ended.await.unwrap_or(Some(HandleError::Stopped)) {
        state.fail(&shared, error);
    }
}

/// Resolves when the sandbox must be terminated, and closes its slot when it is idle and no longer wanted. Runs outside the store,
/// because a guest that computes keeps everything inside from being polled.
async fn watch(shared: &Shared, state: &SharedState) -> HandleError {
    let late = HandleError::Timeout(shared.request_timeout);
    let mut sleep: Option<Pin<Box<Sleep>>> = None;
    // Kept across requests that are handled within one poll, so that those register no timer. The set polls its only future
    // when that was woken, which spares each request two locks that all threads share.
    let mut expiry: Option<FuturesUnordered<_>> = None;
    let mut unattended = Vec::new();
    poll_fn(|cx| {
        loop {
            let read = state.readers() > 0;
            let mut ledger = state.ledger.lock();
            let look = ledger.look(cx, Instant::now(), read, || {
                state.retired.store(true, Ordering::Relaxed);
                shared.note(&late.to_string());
                late.clone()
            });
            let count = ledger.unattended() * usize::from(look != Verdict::Idle);
            drop(ledger);
            unattended.resize_with(count, || shared.gate.unattended.token());
            match look {
                Verdict::Idle => {
                    let wait =
                        expiry.get_or_insert_with(|| [expire(shared, state)].into_iter().collect());
                    if shared.memory.crowds(&shared.host.node_memory)
                        || wait.poll_next_unpin(cx).is_ready()
                    {
                        expiry = None;
                        state.slot.close();
                    }
                    return Poll::Pending;
                }
                Verdict::Abandoned => return Poll::Ready(HandleError::Stopped),
                Verdict::Overdue => return Poll::Ready(late.clone()),
                Verdict::Until(then) => {
                    // A busy sandbox must not take a notification that an idle one could act on.
                    expiry = None;
                    let sleep =
                        sleep.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(then)));
                    if sleep.deadline() != then {
                        sleep.as_mut().reset(then);
                    }
                    if sleep.as_mut().poll(cx).is_pending() {
                        return Poll::Pending;
                    }
                }
            }
        }
    })
    .await
}

async fn run(
    shared: &Arc<Shared>,
    pre: &ServicePre<Guest>,
    state: &Arc<SharedState>,
    first: (u64, http::Request<Body>),
    ticket: Option<Ticket>,
) {
    let mut store = match shared.template.component_store(pre.engine()).await {
        Ok(store) => store,
        Err(error) => return state.fail(shared, HandleError::Unprepared(error.to_string())),
    };
    store.data_mut().limits().admit(ticket);
    let result = async {
        let service = pre.instantiate_async(&mut store).await?;
        let service = &service;
        let running = store.run_concurrent(async |accessor: &Accessor<Guest>| {
            drive(accessor, shared, service, state, first).await
        });
        let mut running = pin!(running);
        poll_fn(|cx| {
            state.slot.pass();
            let polled = poll_store(running.as_mut(), state, cx);
            state.send_responses();
            polled
        })
        .await?
    }
    .await;
    if let Err(error) = result {
        // Before the store is dropped, which ends the bodies that it feeds.
        state.fail(shared, refused(&error, store.data_mut().limits()));
    }
}

/// Polls a store until its guest is blocked or interrupted.
fn poll_store<F: Future>(
    mut store: Pin<&mut F>,
    state: &SharedState,
    cx: &mut Context<'_>,
) -> Poll<F::Output> {
    let driver = &state.slot.driver;
    for _ in 0..POLLS_MAX {
        driver.clear_wake_ups();
        let polled = store.as_mut().poll(cx);
        state.prefetch();
        if polled.is_ready() || slice::was_interrupted() || !has_budget_remaining() {
            return polled;
        }
        // A guest that has just blocked is polled again, so that it can offer to take more requests.
        if !state.settled.swap(true, Ordering::Relaxed) {
            driver.notify();
        }
        if !driver.is_woken() {
            break;
        }
    }
    Poll::Pending
}

/// Gives the guest requests for as long as it may have them, and waits until it is done.
async fn drive(
    accessor: &Accessor<Guest>,
    shared: &Arc<Shared>,
    service: &Service,
    state: &Arc<SharedState>,
    (id, request): (u64, http::Request<Body>),
) -> wasmtime::Result<()> {
    let handler = *service.wasi_http_handler().func_handle().func();
    let mut calls = FuturesUnordered::new();
    calls.push(call(accessor, shared, service, id, request));
    let mut taken = 1;
    let mut closed = false;
    poll_fn(|cx| {
        loop {
            while let Poll::Ready(Some(returned)) = calls.poll_next_unpin(cx) {
                let (id, head) = returned?;
                respond(shared, state, id, head);
            }
            if calls.is_empty() {
                state.settled.store(true, Ordering::Relaxed);
            }
            let fresh =
                !closed && taken < shared.reuse.requests && !state.retired.load(Ordering::Relaxed);
            let inside = calls.len() + state.readers();
            let room = fresh
                && inside < shared.reuse.at_once
                // Handlers that compute after their I/O would queue for this sandbox's one thread.
                && (calls.is_empty() || !shared.cpu.starts.defers_much() || shared.memory.is_filling() || shared.host.node_memory.is_filling())
                && state.settled.load(Ordering::Relaxed)
                && ready(accessor, handler, cx);
            let job = match state.slot.poll(&shared.warm, room) {
                Poll::Ready(Some(job)) => job,
                other => {
                    closed |= other.is_ready();
                    if inside > 0 || accessor.poll_no_interesting_tasks(cx).is_pending() {
                        return Poll::Pending;
                    }
                    state.ledger.lock().idle();
                    return match closed || !fresh {
                        true => Poll::Ready(Ok(())),
                        false => Poll::Pending,
                    };
                }
            };
            taken += 1;
            // The guest may compute now, and other requests must not wait behind it.
            state.settled.store(false, Ordering::Relaxed);
            let Job {
                request,
                pending,
                start,
            } = *job;
            state.starts.put(start, !calls.is_empty());
            let id = state.ledger.lock().begin(pending);
            calls.push(call(accessor, shared, service, id, request));
        }
    })
    .await
}

/// Whether the guest lets another call in: one whose handler is not `async` takes one at a time.
fn ready(
    accessor: &Accessor<Guest>,
    handler: wasmtime::component::Func,
    cx: &mut Context<'_>,
) -> bool {
    accessor
        .poll_ready_for_concurrent_call(handler, cx)
        .is_ready()
}

/// Resolves when an idle sandbox has had no request for a while, or its slot or memory is needed.
async fn expire(shared: &Shared, state: &SharedState) {
    let count = || state.ledger.lock().count();
    let unused = async {
        let mut quiet_halves = 0;
        while quiet_halves < 2 {
            let before = count();
            tokio::time::sleep(IDLE / 2).await;
            quiet_halves = if count() == before {
                quiet_halves + 1
            } else {
                0
            };
        }
    };
    tokio::select! {
        biased;
        () = shared.host.pool.reclaimed(&shared.cpu.tenant) => {}
        () = shared.admission.pressure.notified() => {}
        () = unused => {}
    }
}

/// Passes one request to the guest. Returns with the response head; the guest may keep running.
async fn call(
    accessor: &Accessor<Guest>,
    shared: &Shared,
    service: &Service,
    id: u64,
    request: http::Request<Body>,
) -> wasmtime::Result<(u64, Head)> {
    let request = request.map(|body| body.map_err(|error: BoxError| broken_off(&error)));
    let request = accessor.with(|mut store| {
        store
            .data_mut()
            .hooks()
            .scope
            .enter(id, request.extensions().get());
        // The sender does not need the outcome of reading the request's body.
        let (request, _) = Request::from_http(store.data_mut().http().hooks, request);
        request
    });
    let answer = match service.handle(accessor, request).await? {
        Ok(response) => Ok(accessor.with(|mut store| {
            store.data_mut().trace_scope().leave(id);
            response.into_http(&mut store, async { Ok(()) })
        })?),
        Err(code) => {
            accessor.with(|mut store| store.data_mut().trace_scope().leave(id));
            let error =
                HandleError::BadResponse(format!("the guest responded with an error: {code:?}"));
            shared.note(&error.to_string());
            Err(error)
        }
    };
    Ok((id, answer))
}

/// Puts a response into the outbox, or sends an error at once.
fn respond(shared: &Arc<Shared>, state: &Arc<SharedState>, id: u64, head: Head) {
    let pending = state.ledger.lock().end(id);
    let Some((caller, deadline, held)) = pending.and_then(InFlightRequest::into_parts) else {
        return state.drop_response();
    };
    match head {
        Ok(response) => {
            let response = response.map(|body| {
                let (state, shared) = (Arc::clone(state), Arc::clone(shared));
                Gathered::begin(ResponseBody::new(body, state, shared, deadline, held))
            });
            state.outbox.lock().push((caller, response));
        }
        Err(error) => drop(caller.send(Err(error))),
    }
}
