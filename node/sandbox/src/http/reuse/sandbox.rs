//! One sandbox, from its first request to its end.

use super::Job;
use super::answer::{Answer, Source};
use super::ledger::{Ledger, Look};
use super::warm::{Slot, Warm};
use crate::admission::Ticket;
use crate::container::Shared;
use crate::cpu::meter::Metered;
use crate::error::HandleError;
use crate::http::IDLE;
use crate::http::body::{Body, BoxError};
use crate::http::gather::Gathered;
use crate::http::serve::{broken_off, refused};
use crate::pool::Room;
use crate::state::{Guest, Limited};
use futures::stream::{FuturesUnordered, StreamExt};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use tokio::time::{Instant, Sleep};
use tokio_util::task::task_tracker::TaskTrackerToken;
use wasmtime::component::Accessor;
use wasmtime_wasi_http::WasiHttpView;
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;
use wasmtime_wasi_http::p3::Request;
use wasmtime_wasi_http::p3::bindings::{Service, ServicePre};

/// The guest's response, whose body may still be streaming.
type Head = Result<http::Response<HyperOutgoingBody>, HandleError>;

/// State shared by a sandbox, its task and the readers of its responses.
#[derive(Default)]
pub(super) struct SharedState {
    slot: Arc<Slot>,
    ledger: Mutex<Ledger>,
    /// Response bodies that are being read.
    answers: Mutex<Vec<Arc<Mutex<Source>>>>,
    /// The guest is blocked or idle, so it can take another request.
    settled: AtomicBool,
    /// A request timed out, so the sandbox gets no more.
    retired: AtomicBool,
    /// Why it terminated early.
    failure: OnceLock<HandleError>,
}

impl SharedState {
    pub(super) fn reader_came(&self, answer: &Arc<Mutex<Source>>) {
        self.answers.lock().push(Arc::clone(answer));
    }

    pub(super) fn reader_left(&self, answer: &Arc<Mutex<Source>>) {
        self.answers.lock().retain(|one| !Arc::ptr_eq(one, answer));
        self.slot.wake();
    }

    fn readers(&self) -> usize {
        self.answers.lock().len()
    }

    pub(super) fn failure(&self) -> Option<&HandleError> {
        self.failure.get()
    }

    /// Records the failure before the sandbox is dropped. Finished responses stay intact.
    fn fail(&self, shared: &Shared, error: HandleError) {
        if !matches!(error, HandleError::Stopped | HandleError::Busy { .. }) {
            shared.note(&error.to_string());
        }
        let answers = self.answers.lock().clone();
        for answer in answers {
            answer.lock().settle();
        }
        let _ = self.failure.set(error);
    }
}

/// On drop, unlists the sandbox and fails its waiting requests, however it terminated.
struct Closing<'a> {
    warm: &'a Warm,
    desk: &'a SharedState,
}

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        self.desk.slot.end(self.warm);
        let error = self.desk.failure().cloned();
        let error = error.unwrap_or(HandleError::Stopped);
        self.desk.ledger.lock().fail(&error);
    }
}

/// Runs a sandbox, starting with the request `first`.
pub(super) async fn live(
    shared: Arc<Shared>,
    pre: ServicePre<Guest>,
    first: Box<Job>,
    ticket: Option<Ticket>,
    // Released last, after the sandbox is dropped.
    _held: (Room, TaskTrackerToken),
) {
    let desk = Arc::new(SharedState::default());
    let _closing = Closing {
        warm: &shared.warm,
        desk: &desk,
    };
    let Job { request, visit } = *first;
    let first = (desk.ledger.lock().begin(visit), request);
    let guest = Metered::new(
        run(&shared, &pre, &desk, first, ticket),
        Arc::clone(&shared.cpu),
        shared.host.pulse(),
    );
    // Dropped before `_closing`, so that callers learn of the termination only after it.
    let mut guest = pin!(guest);
    let ended = tokio::select! {
        biased;
        () = shared.kill.cancelled() => Some(HandleError::Stopped),
        () = &mut guest => None,
        error = watch(&shared, &desk) => Some(error),
    };
    if let Some(error) = ended {
        desk.fail(&shared, error);
    }
}

/// Resolves when the sandbox must be terminated. Runs outside the store, because a guest that
/// computes keeps everything inside from being polled.
async fn watch(shared: &Shared, desk: &SharedState) -> HandleError {
    let late = HandleError::Timeout(shared.request_timeout);
    let mut sleep: Option<Pin<Box<Sleep>>> = None;
    poll_fn(|cx| {
        loop {
            let read = desk.readers() > 0;
            let look = desk.ledger.lock().look(cx, Instant::now(), read, || {
                desk.retired.store(true, Ordering::Relaxed);
                shared.note(&late.to_string());
                late.clone()
            });
            match look {
                Look::Idle => return Poll::Pending,
                Look::Forsaken => return Poll::Ready(HandleError::Stopped),
                Look::Overdue => return Poll::Ready(late.clone()),
                Look::Until(then) => {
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
    desk: &Arc<SharedState>,
    first: (u64, http::Request<Body>),
    ticket: Option<Ticket>,
) {
    let mut store = match shared.template.component_store(&shared.host.engine).await {
        Ok(store) => store,
        Err(error) => return desk.fail(shared, HandleError::Unprepared(error.to_string())),
    };
    store.data_mut().limits().admit(ticket);
    let result = async {
        let service = pre.instantiate_async(&mut store).await?;
        let service = &service;
        let running = store.run_concurrent(async |accessor: &Accessor<Guest>| {
            drive(accessor, shared, service, desk, first).await
        });
        let mut running = pin!(running);
        poll_fn(|cx| {
            desk.slot.pass();
            let polled = running.as_mut().poll(cx);
            // The guest is blocked. If that is new, poll again so that it can offer to take more
            // requests.
            if polled.is_pending() && !desk.settled.swap(true, Ordering::Relaxed) {
                return running.as_mut().poll(cx);
            }
            polled
        })
        .await?
    }
    .await;
    if let Err(error) = result {
        // Before the store is dropped, which ends the bodies that it feeds.
        desk.fail(shared, refused(&error, store.data_mut().limits()));
    }
}

/// Gives the guest requests for as long as it may have them, and waits until it is done.
async fn drive(
    accessor: &Accessor<Guest>,
    shared: &Arc<Shared>,
    service: &Service,
    desk: &Arc<SharedState>,
    (id, request): (u64, http::Request<Body>),
) -> wasmtime::Result<()> {
    let handler = *service.wasi_http_handler().func_handle().func();
    let mut calls = FuturesUnordered::new();
    calls.push(call(accessor, shared, service, id, request));
    let mut taken = 1;
    let mut closed = false;
    let mut idle: Option<Pin<Box<dyn Future<Output = ()> + Send + '_>>> = None;
    poll_fn(|cx| {
        loop {
            let mut answered = Vec::new();
            while let Poll::Ready(Some(answer)) = calls.poll_next_unpin(cx) {
                answered.push(answer?);
            }
            let fresh =
                !closed && taken < shared.reuse.requests && !desk.retired.load(Ordering::Relaxed);
            let inside = calls.len() + answered.len() + desk.readers();
            let room = fresh
                && inside < shared.reuse.at_once
                && (calls.is_empty() || desk.settled.load(Ordering::Relaxed))
                && ready(accessor, handler, cx);
            let job = match desk.slot.poll(&shared.warm, room, cx) {
                Poll::Ready(Some(job)) => Some(job),
                Poll::Ready(None) => {
                    closed = true;
                    None
                }
                Poll::Pending => None,
            };
            // Respond after the offer, so that the same caller's next request finds this sandbox.
            for (id, answer) in answered {
                give(shared, desk, id, answer);
            }
            let busy = !calls.is_empty()
                || desk.readers() > 0
                || accessor.poll_no_interesting_tasks(cx).is_pending();
            let job = match job {
                None if busy => return Poll::Pending,
                None => {
                    desk.ledger.lock().idle();
                    if closed || !fresh {
                        return Poll::Ready(Ok(()));
                    }
                    let wait = idle.get_or_insert_with(|| Box::pin(bored(shared)));
                    if wait.as_mut().poll(cx).is_pending() {
                        return Poll::Pending;
                    }
                    match desk.slot.leave(&shared.warm) {
                        Some(job) => job,
                        None => return Poll::Ready(Ok(())),
                    }
                }
                Some(job) => job,
            };
            idle = None;
            taken += 1;
            // The guest may compute now, and other requests must not wait behind it.
            desk.settled.store(false, Ordering::Relaxed);
            let Job { request, visit } = *job;
            let id = desk.ledger.lock().begin(visit);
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

/// Resolves when an idle sandbox expires, or its slot or memory is needed.
async fn bored(shared: &Shared) {
    if shared.host.node_memory.is_filling() {
        return;
    }
    tokio::select! {
        () = tokio::time::sleep(IDLE) => {}
        () = shared.host.reclaim.notified() => {}
        () = shared.admission.pressure.notified() => {}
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
            .enter(id, request.extensions());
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

/// Sends a response to its caller.
fn give(shared: &Arc<Shared>, desk: &Arc<SharedState>, id: u64, answer: Head) {
    let Some(visit) = desk.ledger.lock().end(id) else {
        return;
    };
    visit.answer(|deadline, held| {
        let response = answer?;
        Ok(response.map(|body| {
            let (desk, shared) = (Arc::clone(desk), Arc::clone(shared));
            Gathered::begin(Answer::new(body, desk, shared, deadline, held)).boxed_unsync()
        }))
    });
}
