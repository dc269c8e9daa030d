//! Handles requests with WASI 0.3. A sandbox handles several concurrently and is reused, within the
//! limits of [`Reuse`].
//!
//! - [`warm`] lists the sandboxes with spare capacity, and hands requests to them;
//! - [`sandbox`] drives one sandbox from its first request to its end;
//! - [`ledger`] tracks a sandbox's requests and deadlines;
//! - [`answer`] is the body of a response.
//!
//! A request goes to a sandbox of its container that has spare capacity. If there is none, or that
//! sandbox does not pick the request up, it gets a new one. So a guest that computes never delays
//! requests that could run beside it.

mod answer;
mod ledger;
mod sandbox;
pub(crate) mod warm;

use crate::admission::Ticket;
use crate::container::Shared;
use crate::cpu::threads;
use crate::error::HandleError;
use crate::http::body::Body;
use crate::http::gate::Origin;
use crate::http::serve::{deadline, with_url};
use crate::state::Guest;
use ledger::InFlightRequest;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_util::task::task_tracker::TaskTrackerToken;
use wasmtime_wasi_http::p3::bindings::ServicePre;

/// The interval for checking whether a sandbox has picked up a request: a few ticks, enough to
/// detect that it is computing.
const PICK_UP: Duration = Duration::from_millis(5);
/// After this many checks, the request gets another sandbox in any case.
const LOOKS: usize = 20;

/// A request on its way into a sandbox.
pub(crate) struct Job {
    request: http::Request<Body>,
    visit: InFlightRequest,
}

/// Handles a request. `token` keeps the container from terminating meanwhile.
pub(crate) async fn handle(
    shared: &Arc<Shared>,
    pre: &ServicePre<Guest>,
    token: TaskTrackerToken,
    request: http::Request<Body>,
    origin: Origin,
) -> Result<http::Response<Body>, HandleError> {
    let request = with_url(request)?;
    let deadline = deadline(shared);
    let gate = &shared.gate;
    let permit = tokio::select! {
        biased;
        () = shared.kill.cancelled() => return Err(HandleError::Stopped),
        permit = gate.enter(deadline) => permit?,
    };
    shared.requests.fetch_add(1, Ordering::Relaxed);
    let (head, mut answer) = oneshot::channel();
    let visit = InFlightRequest::new(head, deadline, (permit, token));
    let mut job = Box::new(Job { request, visit });
    let until = deadline.min(Instant::now() + gate.memory_patience);
    let ticket = loop {
        if let Some(slot) = shared.warm.pop() {
            job = match slot.fill(job) {
                Err(job) => job,
                Ok(()) => {
                    for _ in 0..LOOKS {
                        match tokio::time::timeout(PICK_UP, &mut answer).await {
                            Ok(answer) => return answer.unwrap_or(Err(HandleError::Stopped)),
                            Err(_) if slot.is_busy() => break,
                            Err(_) => {}
                        }
                    }
                    match slot.take_back() {
                        Some(job) => job,
                        // The sandbox has picked it up.
                        None => return answer.await.unwrap_or(Err(HandleError::Stopped)),
                    }
                }
            };
            continue;
        }
        // While there is no memory for a new sandbox, a running one may get room.
        tokio::select! {
            biased;
            () = shared.kill.cancelled() => return Err(HandleError::Stopped),
            ticket = gate.memory(shared, origin, until) => break ticket?,
            () = shared.warm.offered.notified() => {}
        }
    };
    start(shared, pre, job, ticket, deadline).await?;
    answer.await.unwrap_or(Err(HandleError::Stopped))
}

/// Starts a sandbox for the request. Later requests may share it.
async fn start(
    shared: &Arc<Shared>,
    pre: &ServicePre<Guest>,
    job: Box<Job>,
    ticket: Option<Ticket>,
    deadline: Instant,
) -> Result<(), HandleError> {
    let room = tokio::select! {
        biased;
        () = shared.kill.cancelled() => return Err(HandleError::Stopped),
        room = shared.gate.room(shared, deadline) => room?,
    };
    let task = sandbox::live(
        Arc::clone(shared),
        pre.clone(),
        job,
        ticket,
        (room, shared.warm.token()),
    );
    // Detached. If it panics, its pending requests get an error.
    drop(threads::spawn(Arc::clone(&shared.cpu), task));
    Ok(())
}
