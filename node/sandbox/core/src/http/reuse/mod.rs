//! Handles requests with WASI 0.3. A sandbox handles several concurrently and is reused, within the
//! limits of [`Reuse`].
//!
//! - [`warm`] lists the sandboxes with spare capacity, and hands requests to them;
//! - [`sandbox`] drives one sandbox from its first request to its end;
//! - [`driver`] lets a request's own task poll that sandbox;
//! - [`open_requests`] tracks a sandbox's requests and deadlines;
//! - [`body`] is the body of a response.
//!
//! A request goes to a sandbox of its container that has spare capacity. If there is none, or that
//! sandbox does not pick the request up, it gets a new one. So a guest that computes never delays
//! requests that could run beside it.

pub(crate) mod available;
mod body;
mod driver;
mod open_requests;
mod sandbox;

use crate::container::Shared;
use crate::cpu::StartPermit;
use crate::error::HandleError;
use crate::http::body::Body;
use crate::http::gate::Origin;
use crate::http::serve::{HandlerStart, with_url};
use crate::state::Guest;
use available::Slot;
use open_requests::InFlightRequest;
use sandbox::Resources;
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
    pending: InFlightRequest,
    start: Option<StartPermit>,
}

/// Handles a request. `token` keeps the container from terminating meanwhile.
pub(crate) async fn handle(
    shared: &Arc<Shared>,
    pre: &ServicePre<Guest>,
    token: TaskTrackerToken,
    request: http::Request<Body>,
    origin: Origin,
    deadline: Instant,
) -> Result<http::Response<Body>, HandleError> {
    let mut request = with_url(request)?;
    let observer = HandlerStart::take(&mut request);
    let gate = &shared.gate;
    let entered = shared
        .unless_killed(std::pin::pin!(gate.enter(shared, origin, deadline)))
        .await;
    let (permit, start) = entered.ok_or(HandleError::Stopped)??;
    shared.requests.fetch_add(1, Ordering::Relaxed);
    let (head, mut response) = oneshot::channel();
    let pending = InFlightRequest::new(head, deadline, (permit, token));
    let mut job = Box::new(Job {
        request,
        pending,
        start,
    });
    let begin = |job: &mut Job| {
        if let Some(observer) = &observer {
            job.pending.deadline = observer.begin(shared);
        }
    };
    let mut waits_since = None;
    let (room, ticket) = loop {
        if let Some(slot) = shared.warm.pop() {
            begin(&mut job);
            job = match hand_over(shared, &slot, job) {
                Err(job) => job,
                Ok(()) => {
                    if let Ok(response) = response.try_recv() {
                        return response;
                    }
                    for _ in (0..LOOKS).take_while(|_| slot.is_filled()) {
                        match tokio::time::timeout(PICK_UP, &mut response).await {
                            Ok(response) => return response.unwrap_or(Err(HandleError::Stopped)),
                            Err(_) if slot.is_busy() => break,
                            Err(_) => {}
                        }
                    }
                    match slot.take_back() {
                        Some(job) => job,
                        // The sandbox has picked it up.
                        None => return response.await.unwrap_or(Err(HandleError::Stopped)),
                    }
                }
            };
            continue;
        }
        observer.iter().for_each(HandlerStart::wait);
        // While it waits for memory or a slot, a running sandbox may get room.
        let admitted = shared.unless_killed(async {
            tokio::select! {
                biased;
                admitted = gate.sandbox(shared, origin, deadline, &mut waits_since) => Some(admitted),
                () = shared.warm.offered.notified() => None,
            }
        });
        if let Some(admitted) = admitted.await.ok_or(HandleError::Stopped)? {
            break admitted?;
        }
    };
    begin(&mut job);
    sandbox::start(shared, pre, job, Resources { room, ticket });
    response.await.unwrap_or(Err(HandleError::Stopped))
}

/// Passes a request to a sandbox, and lets that run in this task if it can. Returns the request if the sandbox is no longer available.
fn hand_over(shared: &Shared, slot: &Slot, job: Box<Job>) -> Result<(), Box<Job>> {
    // Claimed first, so that filling the slot does not wake the background task.
    let claim = slot.driver.claim_inline(&shared.cpu);
    slot.fill(job)?;
    if let Some(claim) = claim {
        claim.poll();
    }
    Ok(())
}
