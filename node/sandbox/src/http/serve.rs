//! Answering requests: a fresh sandbox for each.

use crate::admission::Ticket;
use crate::container::Shared;
use crate::cpu::meter::Metered;
use crate::cpu::threads;
use crate::error::HandleError;
use crate::http::body::{Body, BoxError};
use crate::http::gate::{Origin, Place, RETRY_AFTER};
use crate::http::gather::Gathered;
use crate::http::reuse;
use crate::image::{Http, Linked};
use crate::limits::Limits;
use crate::runtime::FOREVER;
use crate::spec::Entry;
use crate::state::{Guest, Limited};
use crate::trap::Failure;
use bytes::Bytes;
use http::{HeaderValue, header};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use tokio::sync::oneshot;
use tokio::time::Instant;
use wasmtime_wasi_http::WasiHttpView;
use wasmtime_wasi_http::p2::bindings::ProxyPre;
use wasmtime_wasi_http::p2::bindings::http::types::{ErrorCode, Scheme};
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;

/// The head of the guest's answer.
type Head = Result<http::Response<HyperOutgoingBody>, ErrorCode>;

pub(crate) async fn handle(
    shared: &Arc<Shared>,
    request: http::Request<Body>,
    origin: Origin,
) -> Result<http::Response<Body>, HandleError> {
    // First the token, then the look at `closing`: whoever drains either sees us or stops us.
    let token = shared.guests.token();
    // A request that is being drained may still call other components.
    let closed = origin == Origin::External && shared.closing.load(Ordering::SeqCst);
    if closed || shared.entry != Entry::Http {
        return Err(HandleError::Stopped);
    }
    let pre = match shared.linked() {
        Linked::Component {
            http: Some(Http::P2(pre)),
            ..
        } => pre,
        Linked::Component {
            http: Some(Http::P3(pre)),
            ..
        } => return reuse::handle(shared, pre, token, request, origin).await,
        _ => return Err(HandleError::Stopped),
    };
    let request = with_authority(request)?;
    let deadline = deadline(shared);
    let (permits, ticket) = shared.gate.fresh(shared, origin, deadline).await?;
    shared.requests.fetch_add(1, Ordering::Relaxed);

    let (head_sender, head) = oneshot::channel::<Head>();
    // Dropped with this future, which tells the sandbox that nobody waits for its answer.
    let (caller, caller_left) = oneshot::channel::<()>();
    let failure = Arc::new(OnceLock::new());
    let task = {
        let shared = Arc::clone(shared);
        let failure = Arc::clone(&failure);
        let pre = pre.clone();
        async move {
            let guest = Metered::new(
                run(
                    Arc::clone(&shared),
                    pre,
                    request,
                    ticket,
                    head_sender,
                    Arc::clone(&failure),
                ),
                Arc::clone(&shared.cpu),
                shared.host.pulse(),
            );
            tokio::pin!(guest);
            let ended_from_outside = tokio::select! {
                biased;
                () = shared.kill.cancelled() => HandleError::Stopped,
                () = &mut guest => {
                    drop((permits, token));
                    return;
                }
                () = tokio::time::sleep_until(deadline) => {
                    HandleError::Timeout(shared.request_timeout)
                }
                () = left(caller_left) => HandleError::Stopped,
            };
            // Told before the sandbox is dropped: its body's reader must find the reason.
            fail(&shared, &failure, ended_from_outside);
        }
    };
    let task = threads::spawn(Arc::clone(&shared.cpu), task);
    match head.await {
        Ok(Ok(response)) => {
            let _ = caller.send(());
            let shared = Arc::clone(shared);
            Ok(response.map(|body| {
                let body = GuestBody {
                    body,
                    left: Allowance::new(&shared),
                    shared,
                    failure,
                };
                Gathered::begin(body).boxed_unsync()
            }))
        }
        Ok(Err(code)) => {
            // It answered, if badly; what it still does after that is its own affair.
            let _ = caller.send(());
            let error =
                HandleError::BadResponse(format!("the guest responded with an error: {code}"));
            shared.note(&error.to_string());
            Err(error)
        }
        Err(_) => {
            let panicked = threads::ended(task).await.is_err();
            drop(caller);
            match failure.get() {
                Some(error) => Err(error.clone()),
                None if panicked => Err(HandleError::BadResponse(
                    "the host failed on this request; see the node's log".to_owned(),
                )),
                None => {
                    let error = HandleError::BadResponse(
                        "the guest returned without setting a response".to_owned(),
                    );
                    shared.note(&error.to_string());
                    Err(error)
                }
            }
        }
    }
}

/// When a request that comes now has to be over.
pub(crate) fn deadline(shared: &Shared) -> Instant {
    Instant::now()
        .checked_add(shared.request_timeout.min(FOREVER))
        .unwrap_or_else(|| Instant::now() + FOREVER)
}

/// Resolves when the caller went away before there was an answer; never after it got one.
async fn left(caller: oneshot::Receiver<()>) {
    if caller.await.is_ok() {
        std::future::pending::<()>().await;
    }
}

async fn run(
    shared: Arc<Shared>,
    pre: ProxyPre<Guest>,
    request: http::Request<Body>,
    ticket: Option<Ticket>,
    head: oneshot::Sender<Head>,
    failure: Arc<OnceLock<HandleError>>,
) {
    let _place = Place::take(&shared.host.answering, usize::MAX);
    let mut store = match shared.template.component_store(&shared.host.engine).await {
        Ok(store) => store,
        Err(error) => {
            return fail(
                &shared,
                &failure,
                HandleError::Unprepared(error.to_string()),
            );
        }
    };
    store.data_mut().limits().admit(ticket);
    store.data_mut().hooks().follow(request.headers());
    let (given, answered) = oneshot::channel::<Head>();
    let guest = async {
        let request = request.map(|body| body.map_err(|error| broken_off(&error)));
        let mut http = store.data_mut().http();
        let request = http.new_incoming_request(Scheme::Http, request)?;
        let answer = http.new_response_outparam(given)?;
        let proxy = pre.instantiate_async(&mut store).await?;
        proxy
            .wasi_http_incoming_handler()
            .call_handle(&mut store, request, answer)
            .await
    };
    let mut telling = Telling {
        answered,
        caller: Some(head),
    };
    let result = telling.in_pauses(guest).await;
    if let Err(error) = result {
        let error = refused(&error, store.data_mut().limits());
        // Who has finished its answer has given it, whatever it does afterwards.
        if store.data_mut().has_sent_all() && telling.tell() {
            note(&shared, &error);
        } else {
            // Before `store` is dropped, and with it the sender of the response's body.
            fail(&shared, &failure, error);
        }
    } else if shared.host.answering.load(Ordering::Relaxed) == 1 {
        // Its caller, which mostly runs on this thread, sends the answer before the sandbox is taken down: that takes a fifth of the
        // time that the request took. With others about, they are better served by the warm memory that this one gives back.
        tokio::task::yield_now().await;
    }
}

/// The way of an answer's head from the guest to its caller.
struct Telling {
    answered: oneshot::Receiver<Head>,
    caller: Option<oneshot::Sender<Head>>,
}

impl Telling {
    /// Passes on the head, if the guest has given one. False if it has not.
    fn tell(&mut self) -> bool {
        if let Ok(head) = self.answered.try_recv()
            && let Some(caller) = self.caller.take()
        {
            // Who does not wait any more has ended the sandbox, or is about to.
            let _ = caller.send(head);
        }
        self.caller.is_none()
    }

    /// Runs a guest, and passes on the head of its answer when it pauses or is done. What it has written of the body by then is
    /// there as well: most answers are whole, and so wake their caller once and reach the client in one piece. A guest that goes on
    /// without a pause is interrupted at the next tick, so nobody waits longer than that. Of a guest that fails before then nothing
    /// has left yet, and its caller can be told of the failure instead.
    async fn in_pauses(
        &mut self,
        guest: impl Future<Output = wasmtime::Result<()>>,
    ) -> wasmtime::Result<()> {
        let mut guest = pin!(guest);
        poll_fn(|cx| {
            let outcome = guest.as_mut().poll(cx);
            if !matches!(outcome, Poll::Ready(Err(_))) {
                self.tell();
            }
            outcome
        })
        .await
    }
}

/// Why a guest that ended like this did not answer.
pub(crate) fn refused(error: &wasmtime::Error, limits: &Limits) -> HandleError {
    match Failure::of(error, limits) {
        Failure::Exit(code) => HandleError::BadResponse(format!(
            "the guest exited with code {code} while it handled a request"
        )),
        Failure::OutOfMemory(_) if limits.contended() => HandleError::NoMemory {
            retry_after: RETRY_AFTER,
        },
        Failure::OutOfMemory(message) => HandleError::OutOfMemory(message),
        Failure::Trap(what) => HandleError::Trap(what),
        Failure::NoRoom(_) => HandleError::Busy {
            retry_after: RETRY_AFTER,
        },
    }
}

/// What the guest reads of a request whose sender went away.
pub(crate) fn broken_off(error: &BoxError) -> wasmtime_wasi_http::Error {
    wasmtime_wasi_http::Error::InternalError(Some(format!("the request was interrupted: {error}")))
}

/// Keeps the reason, and tells it where the guest's output goes.
fn fail(shared: &Shared, failure: &OnceLock<HandleError>, error: HandleError) {
    note(shared, &error);
    let _ = failure.set(error);
}

/// Tells a reason where the guest's output goes, if it is the guest's.
fn note(shared: &Shared, error: &HandleError) {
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

/// Guests are promised an authority; requests from inside the node may lack one.
fn with_authority(mut request: http::Request<Body>) -> Result<http::Request<Body>, HandleError> {
    if request.uri().authority().is_some() {
        return Ok(request);
    }
    match request.headers().get(header::HOST) {
        Some(host) if host.to_str().is_ok() => {}
        Some(_) => {
            return Err(HandleError::BadRequest(
                "its Host header has bytes that are not visible ASCII".to_owned(),
            ));
        }
        None => {
            let host = HeaderValue::from_static("localhost");
            request.headers_mut().insert(header::HOST, host);
        }
    }
    Ok(request)
}

/// The same in the form of WASI 0.3, where the authority is the URL's and nothing else.
pub(crate) fn with_url(request: http::Request<Body>) -> Result<http::Request<Body>, HandleError> {
    let mut request = with_authority(request)?;
    if request.uri().authority().is_some() && request.uri().scheme().is_some() {
        return Ok(request);
    }
    let refused = |error: http::Error| HandleError::BadRequest(error.to_string());
    let mut parts = std::mem::take(request.uri_mut()).into_parts();
    let host = request.headers().get(header::HOST);
    if let (None, Some(host)) = (&parts.authority, host) {
        let authority = http::uri::Authority::try_from(host.as_bytes());
        parts.authority = Some(authority.map_err(|error| refused(error.into()))?);
    }
    parts.scheme.get_or_insert(http::uri::Scheme::HTTP);
    if parts.path_and_query.is_none() {
        parts.path_and_query = Some(http::uri::PathAndQuery::from_static("/"));
    }
    *request.uri_mut() = http::Uri::from_parts(parts).map_err(|error| refused(error.into()))?;
    Ok(request)
}

/// The response's body. wasmtime ends it alike whether the guest finished it or fell over; here
/// the two are told apart, so that nobody takes half an answer for a whole one.
struct GuestBody {
    body: HyperOutgoingBody,
    shared: Arc<Shared>,
    failure: Arc<OnceLock<HandleError>>,
    left: Allowance,
}

/// Bytes that may still come of the body of an answer.
pub(crate) struct Allowance(u64);

impl Allowance {
    pub(crate) fn new(shared: &Shared) -> Self {
        Self(shared.response_bytes_max)
    }

    /// Counts a part of the body.
    ///
    /// # Errors
    /// When it is too much, which is also told where the guest's output goes.
    pub(crate) fn count(
        &mut self,
        frame: &Frame<Bytes>,
        shared: &Shared,
    ) -> Result<(), HandleError> {
        let bytes = frame.data_ref().map_or(0, |data| data.len() as u64);
        let Some(left) = self.0.checked_sub(bytes) else {
            let error = HandleError::BadResponse(format!(
                "the response was cut off: its body is larger than {} bytes, the limit of this \
                 container",
                shared.response_bytes_max
            ));
            shared.note(&error.to_string());
            return Err(error);
        };
        self.0 = left;
        Ok(())
    }
}

impl http_body::Body for GuestBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        match Pin::new(&mut this.body).poll_frame(cx) {
            Poll::Ready(Some(Ok(frame))) => match this.left.count(&frame, &this.shared) {
                Ok(()) => Poll::Ready(Some(Ok(frame))),
                Err(error) => {
                    let _ = this.failure.set(error.clone());
                    Poll::Ready(Some(Err(Box::new(error))))
                }
            },
            Poll::Ready(Some(Err(error))) => Poll::Ready(Some(Err(error.into()))),
            Poll::Ready(None) => match this.failure.get() {
                Some(error) => Poll::Ready(Some(Err(Box::new(error.clone())))),
                None => Poll::Ready(None),
            },
            Poll::Pending => Poll::Pending,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn telling() -> (oneshot::Sender<Head>, Telling, oneshot::Receiver<Head>) {
        let (given, answered) = oneshot::channel();
        let (caller, head) = oneshot::channel();
        let caller = Some(caller);
        (given, Telling { answered, caller }, head)
    }

    #[tokio::test]
    async fn an_answer_begins_when_its_guest_pauses() {
        let (given, mut telling, mut head) = telling();
        let guest = async {
            assert!(given.send(Err(ErrorCode::HttpProtocolError)).is_ok());
            assert!(head.try_recv().is_err(), "its body may come with it");
            tokio::task::yield_now().await;
            assert!(head.try_recv().is_ok(), "it may take long from here on");
            Ok(())
        };
        assert!(telling.in_pauses(guest).await.is_ok());
    }

    #[tokio::test]
    async fn who_fails_before_its_answer_has_left_has_not_answered() {
        let (given, mut telling, mut head) = telling();
        let guest = async {
            assert!(given.send(Err(ErrorCode::HttpProtocolError)).is_ok());
            Err(wasmtime::Error::msg("it trapped"))
        };
        assert!(telling.in_pauses(guest).await.is_err());
        assert!(head.try_recv().is_err(), "its caller can be told why");
        assert!(telling.tell(), "or what it answered, if that was whole");
        assert!(head.try_recv().is_ok());
    }
}
