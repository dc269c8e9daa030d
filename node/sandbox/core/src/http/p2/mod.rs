//! Handles requests with WASI 0.2. An instance handles one request at a time, and by default only one in its life.

pub(crate) mod idle;
mod request_body;
mod response;
mod usage;

use crate::admission::Ticket;
use crate::container::Shared;
use crate::cpu::StartPermit;
use crate::cpu::meter::Metered;
use crate::cpu::task::{Attached, in_box, watchdog};
use crate::error::HandleError;
use crate::http::body::Body;
use crate::http::gate::{Entered, Origin};
use crate::http::serve::{HandlerStart, broken_off, refused, with_authority};
use crate::image::Http;
use crate::pool::{Counted, SlotPermit};
use crate::state::{Guest, Limited};
use http_body_util::BodyExt;
use request_body::BodyGuard;
use response::{Caller, Head, HeadRelay, Outcome};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;
use tokio_util::task::task_tracker::TaskTrackerToken;
use usage::InstanceUsage;
use wasmtime::Store;
use wasmtime_wasi_http::WasiHttpView;
use wasmtime_wasi_http::p2::bindings::http::types::Scheme;
use wasmtime_wasi_http::p2::bindings::{Proxy, ProxyPre};

struct Instance {
    store: Store<Guest>,
    /// `None` until it is instantiated.
    proxy: Option<Proxy>,
    wear: InstanceUsage,
    /// Released after the store.
    _room: SlotPermit,
}

/// Where a request runs.
enum Placement {
    Reused(Box<Instance>),
    New(SlotPermit, Option<Ticket>),
}

/// Handles a request. `token` keeps the container from ending meanwhile.
pub(crate) async fn handle(
    shared: &Arc<Shared>,
    token: TaskTrackerToken,
    request: http::Request<Body>,
    origin: Origin,
    deadline: Instant,
) -> Result<http::Response<Body>, HandleError> {
    let mut request = with_authority(request)?;
    let observer = HandlerStart::take(&mut request);
    let admitted = shared
        .unless_killed(pin!(admit(shared, origin, deadline)))
        .await;
    let (mut entered, start, placement) = admitted.ok_or(HandleError::Stopped)??;
    let deadline = observer.map_or(deadline, |one| one.begin(shared));
    shared.requests.fetch_add(1, Ordering::Relaxed);

    let (head_sender, mut head) = oneshot::channel::<Head>();
    let outcome = Arc::new(Outcome::default());
    let task = {
        let (shared, outcome) = (Arc::clone(shared), Arc::clone(&outcome));
        in_box(|| async move {
            let _token = token;
            let failure = &outcome.failure;
            let on_stream = |head: &_| shared.gate.begin_stream(head, &mut entered);
            let guest =
                in_box(|| run(&shared, request, placement, head_sender, on_stream, failure));
            let mut guest = Metered::boxed(guest, Arc::clone(&shared.cpu)).serving(start);
            let ended = shared.unless_killed(async {
                tokio::select! {
                    biased;
                    () = &mut guest => None,
                    () = watchdog(async { tokio::time::sleep_until(deadline).await }) => {
                        Some(HandleError::Timeout(shared.request_timeout))
                    }
                }
            });
            if let Some(error) = ended.await.unwrap_or(Some(HandleError::Stopped)) {
                // Before the sandbox is dropped, so that the reader of its body finds the reason.
                fail(&shared, failure, error);
            }
        })
    };
    let caller = Caller::new(shared, outcome);
    let mut task = Attached::new(&shared.cpu, task);
    let head = poll_fn(|cx| match task.poll(cx) {
        // Only the guest sends the head, so no waker is needed for it.
        true => match head.try_recv() {
            Err(TryRecvError::Empty) => Poll::Pending,
            received => Poll::Ready(received.ok()),
        },
        false => Pin::new(&mut head).poll(cx).map(Result::ok),
    });
    let Some(head) = head.await else {
        let panicked = task.panicked().await;
        return Err(match caller.failure() {
            Some(error) => error.clone(),
            None if panicked => HandleError::BadResponse(
                "the host failed on this request; see the node's log".to_owned(),
            ),
            None => bad_response(
                shared,
                "the guest returned without setting a response".to_owned(),
            ),
        });
    };
    match head {
        Ok(head) => Ok(caller.receive(head)),
        Err(code) => Err(bad_response(
            shared,
            format!("the guest responded with an error: {code}"),
        )),
    }
}

/// Waits for the concurrency limit, a CPU, and an idle instance or the resources for a new one.
async fn admit(
    shared: &Shared,
    origin: Origin,
    deadline: Instant,
) -> Result<(Entered, Option<StartPermit>, Placement), HandleError> {
    let gate = &shared.gate;
    let (entered, start) = gate.enter(shared, origin, deadline).await?;
    let new = async {
        let (room, ticket) = gate.sandbox(shared, origin, deadline, &mut None).await?;
        Ok(Placement::New(room, ticket))
    };
    let placement = match (shared.p2_requests > 1).then(|| shared.idle_instances.take()) {
        None => new.await?,
        Some(Ok(instance)) => Placement::Reused(instance),
        Some(Err(returned)) => tokio::select! {
            biased;
            Ok(instance) = returned => Placement::Reused(instance),
            new = new => new?,
        },
    };
    Ok((entered, start, placement))
}

async fn run(
    shared: &Arc<Shared>,
    mut request: http::Request<Body>,
    placement: Placement,
    head: oneshot::Sender<Head>,
    on_stream: impl FnMut(&http::HeaderMap),
    failure: &OnceLock<HandleError>,
) {
    // Borrowed here, because a clone would update several reference counts that all threads share.
    let Some(Http::P2(pre)) = shared.http_handler() else {
        return;
    };
    let may_reuse = shared.p2_requests > 1;
    let _counted = (!may_reuse).then(|| Counted::new(&shared.host.answering));
    let mut instance = match placement {
        Placement::Reused(instance) => instance,
        Placement::New(room, ticket) => match Instance::new(shared, pre, room, ticket).await {
            Ok(instance) => instance,
            Err(error) => return fail(shared, failure, error),
        },
    };
    let _body = may_reuse.then(|| BodyGuard::attach(request.body_mut()));
    let (mut relay, head) = HeadRelay::new(head);
    let result = relay
        .run(pin!(instance.call(pre, request, head)), on_stream)
        .await;
    if let Err(error) = result {
        let guest = instance.store.data_mut();
        let error = refused(&error, guest.limits());
        if guest.has_sent_all() && relay.forward() {
            // A response that is already complete is not affected.
            log(shared, &error);
        } else {
            // Before the store is dropped, and with it the sender of the response's body.
            fail(shared, failure, error);
        }
    } else if may_reuse && instance.is_reusable(shared, relay.forward()) {
        idle::put(shared, instance);
    } else if !may_reuse && shared.host.answering.load(Ordering::Relaxed) == 1 {
        // Dropping the store takes a fifth of a request's time, so the caller sends the response first. Concurrent requests gain
        // more from the warm memory that it frees.
        tokio::task::yield_now().await;
    }
}

impl Instance {
    async fn new(
        shared: &Shared,
        pre: &ProxyPre<Guest>,
        room: SlotPermit,
        ticket: Option<Ticket>,
    ) -> Result<Box<Self>, HandleError> {
        let store = shared.template.component_store(pre.engine()).await;
        let mut store = store.map_err(|error| HandleError::Unprepared(error.to_string()))?;
        store.data_mut().limits().admit(ticket);
        Ok(Box::new(Self {
            store,
            proxy: None,
            wear: InstanceUsage::default(),
            _room: room,
        }))
    }

    async fn call(
        &mut self,
        pre: &ProxyPre<Guest>,
        request: http::Request<Body>,
        head: oneshot::Sender<Head>,
    ) -> wasmtime::Result<()> {
        let store = &mut self.store;
        store.set_epoch_deadline(1);
        store.data_mut().hooks().begin(&request);
        let request = request.map(|body| body.map_err(|error| broken_off(&error)));
        let scheme = match request.uri().scheme_str() {
            Some("https") => Scheme::Https,
            _ => Scheme::Http,
        };
        let mut http = store.data_mut().http();
        let request = http.new_incoming_request(scheme, request)?;
        let head = http.new_response_outparam(head)?;
        let proxy = match &mut self.proxy {
            Some(proxy) => proxy,
            none => {
                // Boxed, because it would be most of every request's future.
                let proxy = in_box(|| pre.instantiate_async(&mut *store)).await?;
                self.wear = InstanceUsage::new(store.data().limits.memory().held);
                none.insert(proxy)
            }
        };
        let handler = proxy.wasi_http_incoming_handler();
        handler.call_handle(store, request, head).await
    }

    /// Whether it may be kept after its handler has returned.
    fn is_reusable(&mut self, shared: &Shared, responded: bool) -> bool {
        if !self.wear.is_new() && shared.idle_instances.disable_if_unsupported(responded) {
            shared.note(
                "sandbox reuse is now off for this container, because the guest did not respond to a second request; \
                 JavaScript that listens for fetch events cannot be reused",
            );
        }
        let guest = self.store.data_mut();
        responded && self.wear.record(guest.limits.memory(), shared.p2_requests)
            // Only dropping the store ends a body that the guest left unfinished.
            && guest.has_sent_all()
            && !guest.is_leaking_handles()
            && !guest.limits.is_under_pressure()
            && !shared.host.pool.is_needed(&shared.cpu.tenant)
    }
}

fn bad_response(shared: &Shared, reason: String) -> HandleError {
    let error = HandleError::BadResponse(reason);
    log(shared, &error);
    error
}

fn fail(shared: &Shared, failure: &OnceLock<HandleError>, error: HandleError) {
    log(shared, &error);
    let _ = failure.set(error);
}

/// Writes an error to the container's output, if the guest caused it.
pub(super) fn log(shared: &Shared, error: &HandleError) {
    if matches!(
        error,
        HandleError::Trap(_)
            | HandleError::OutOfMemory(_)
            | HandleError::Timeout(_)
            | HandleError::BadResponse(_)
            | HandleError::Unprepared(_)
    ) {
        shared.note(&error.to_string());
    }
}
