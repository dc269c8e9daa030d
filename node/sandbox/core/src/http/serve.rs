//! Dispatches a request by the guest's version of WASI, and what both versions share.

use crate::container::Shared;
use crate::cpu::{batch, task};
use crate::error::HandleError;
use crate::http::body::{Body, BoxError};
use crate::http::gate::{Origin, Probe, RETRY_AFTER};
use crate::http::slow_clients::{Direction, ReadAhead};
use crate::http::{buffered, p2, resident, reuse};
use crate::image::Http;
use crate::limits::Limits;
use crate::runtime::FOREVER;
use crate::trap::Failure;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderValue, header};
use http_body::{Body as _, Frame};
use http_body_util::BodyExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// How long a body of unknown length is read ahead if a sandbox is free. Its client may wait for the response before it sends more.
const READ_AHEAD_MAX: Duration = Duration::from_secs(1);

type Handled = Result<http::Response<Body>, HandleError>;

/// The extension of a request whose wait must not count: it receives the time at which the handler starts, or `None` while the
/// request waits. The request timeout begins again at that start.
#[derive(Debug, Clone)]
pub struct HandlerStart(pub tokio::sync::watch::Sender<Option<Instant>>);

impl HandlerStart {
    /// Takes it from a request that is about to wait.
    pub(super) fn take(request: &mut http::Request<Body>) -> Option<Self> {
        request
            .extensions_mut()
            .remove::<Self>()
            .inspect(Self::wait)
    }

    pub(super) fn wait(&self) {
        self.0.send_replace(None);
    }

    /// Returns the new deadline.
    pub(super) fn begin(&self, shared: &Shared) -> Instant {
        self.0.send_replace(Some(Instant::now()));
        deadline(shared)
    }
}

/// Boxed, so that the request path is compiled in this crate and with its optimisation level.
#[inline(never)]
pub(crate) fn handle(
    shared: &Arc<Shared>,
    request: http::Request<Body>,
    origin: Origin,
) -> BoxFuture<'_, Handled> {
    // The token is taken before `closing` is read, so that a drain either waits for this request or rejects it.
    let token = shared.guests.token();
    // A request that is being drained may still call other components.
    if origin == Origin::External && shared.closing.load(Ordering::SeqCst) {
        return Box::pin(async { Err(HandleError::Stopped) });
    }
    let origin = request
        .extensions()
        .get::<Probe>()
        .map_or(origin, |_| Origin::Probe);
    let deadline = deadline(shared);
    if origin != Origin::External || request.body().is_end_stream() {
        return dispatch(shared, token, request, origin, deadline);
    }
    task::in_box(|| async move {
        let request = receive(shared, request, deadline).await?;
        dispatch(shared, token, request, origin, deadline).await
    })
}

fn dispatch(
    shared: &Arc<Shared>,
    token: TaskTrackerToken,
    request: http::Request<Body>,
    origin: Origin,
    deadline: Instant,
) -> BoxFuture<'_, Handled> {
    match (shared.http_handler(), &shared.gateway) {
        (Some(Http::Spin1(_)), _) | (_, Some(_)) => {
            Box::pin(buffered::handle(shared, token, request, origin, deadline))
        }
        (Some(Http::P2(_)), _) => {
            task::in_box(|| p2::handle(shared, token, request, origin, deadline))
        }
        (Some(Http::P3(pre)), _) => {
            task::in_box(|| reuse::handle(shared, pre, token, request, origin, deadline))
        }
        (None, _) => match &shared.resident {
            Some(workers) => {
                task::in_box(|| resident::handle(shared, workers, token, request, origin, deadline))
            }
            None => Box::pin(async { Err(HandleError::Stopped) }),
        },
    }
}

/// Prepares an upload, so that its client cannot hold up others.
async fn receive(
    shared: &Shared,
    mut request: http::Request<Body>,
    deadline: Instant,
) -> Result<http::Request<Body>, HandleError> {
    let (clients, is_explicit) = (&shared.slow_clients, shared.gate.is_explicit());
    let kind = request.headers().get(header::CONTENT_TYPE);
    // Its streams may pause, and an explicit limit counts them.
    let is_grpc = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
    if is_grpc && is_explicit {
        return Ok(request);
    }
    let has_length = request.headers().contains_key(header::CONTENT_LENGTH);
    // A slow upload would hold a worker that blocks.
    let has_few_handlers = is_explicit || shared.resident.is_some();
    let bad = |why: &str| HandleError::BadRequest(format!("its body {why}"));
    let mut is_complete = false;
    if (has_length && has_few_handlers || !is_grpc && shared.gate.has_many_uploads(shared))
        && let Some(permit) = shared.host.read_ahead.try_acquire(&shared.cpu.tenant, 0)
    {
        let mut body = ReadAhead::new(std::mem::take(request.body_mut()), permit);
        loop {
            let until = deadline.min(Instant::now() + READ_AHEAD_MAX);
            let filled = shared.unless_killed(tokio::time::timeout_at(until, body.fill()));
            match filled.await.ok_or(HandleError::Stopped)? {
                Ok(Err(error)) => return Err(bad(&format!("was interrupted: {error}"))),
                Err(_) if until == deadline => return Err(bad("did not arrive in time")),
                Err(_) if has_length || clients.uploads() > 0 && !shared.gate.has_room() => {}
                _ => break,
            }
        }
        is_complete = body.is_complete();
        *request.body_mut() = body.boxed_unsync();
    }
    // Without a length it may be a stream, whose client waits for the response.
    if let Some(resident) = &shared.resident
        && has_length
        && !is_complete
    {
        let (body, filled) = resident.spool(shared, std::mem::take(request.body_mut()));
        let filled = shared.unless_killed(tokio::time::timeout_at(deadline, filled));
        match filled.await.ok_or(HandleError::Stopped)? {
            Ok(Ok(Err(error))) => return Err(bad(&format!("was interrupted: {error}"))),
            Err(_) => return Err(bad("did not arrive in time")),
            Ok(_) => *request.body_mut() = body,
        }
    }
    clients.watch(request.body_mut(), Direction::Upload);
    Ok(request)
}

/// Counts the outcome of an external request, and watches the client of a response that is not complete.
pub(crate) fn conclude(shared: &Shared, outcome: &mut Handled) {
    shared.host.tally.request(outcome);
    if let Ok(response) = outcome
        && response.body().size_hint().exact().is_none()
    {
        shared
            .slow_clients
            .watch(response.body_mut(), Direction::Download);
    }
}

/// Lets the other requests of a [`batch`] reach the stage that this one has reached.
pub(crate) async fn yield_to_batch(shared: &Shared) {
    if batch::is_running(&shared.cpu) {
        task::requeue().await;
    }
}

/// The deadline of a request that arrives now.
pub(crate) fn deadline(shared: &Shared) -> Instant {
    Instant::now()
        .checked_add(shared.request_timeout.min(FOREVER))
        .unwrap_or_else(|| Instant::now() + FOREVER)
}

/// Converts a guest's failure to the request's error.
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

/// The error that the guest sees when the sender of a request disconnects.
pub(crate) fn broken_off(error: &BoxError) -> wasmtime_wasi_http::Error {
    wasmtime_wasi_http::Error::InternalError(Some(format!("the request was interrupted: {error}")))
}

/// Guests are promised an authority; requests from inside the node may lack one.
pub(crate) fn with_authority(
    mut request: http::Request<Body>,
) -> Result<http::Request<Body>, HandleError> {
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

/// Builds the absolute URL that WASI 0.3 needs: it takes the authority only from the URL.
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

/// The bytes that remain of a response's size limit.
pub(crate) struct Allowance(u64);

impl Allowance {
    pub(crate) fn new(shared: &Shared) -> Self {
        Self(shared.response_bytes_max)
    }

    /// Counts a frame of the body.
    ///
    /// # Errors
    /// The limit is exceeded. This is also written to the container's output.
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
