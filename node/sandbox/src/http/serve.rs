//! Dispatches a request by the guest's version of WASI, and what both versions share.

use crate::container::Shared;
use crate::cpu::{batch, task};
use crate::error::HandleError;
use crate::http::body::{Body, BoxError};
use crate::http::gate::{Origin, RETRY_AFTER};
use crate::http::{buffered, p2, reuse};
use crate::image::Http;
use crate::limits::Limits;
use crate::runtime::FOREVER;
use crate::trap::Failure;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderValue, header};
use http_body::Frame;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::time::Instant;

/// Boxed, so that the request path is compiled in this crate and with its optimisation level.
#[inline(never)]
pub(crate) fn handle(
    shared: &Arc<Shared>,
    request: http::Request<Body>,
    origin: Origin,
) -> BoxFuture<'_, Result<http::Response<Body>, HandleError>> {
    // The token is taken before `closing` is read, so that a drain either waits for this request or rejects it.
    let token = shared.guests.token();
    // A request that is being drained may still call other components.
    let closed = origin == Origin::External && shared.closing.load(Ordering::SeqCst);
    match shared.http_handler().filter(|_| !closed) {
        _ if shared.gateway.is_some() && !closed => {
            Box::pin(buffered::handle(shared, token, request, origin))
        }
        Some(Http::Spin1(_)) => Box::pin(buffered::handle(shared, token, request, origin)),
        Some(Http::P2(_)) => task::in_box(|| p2::handle(shared, token, request, origin)),
        Some(Http::P3(pre)) => task::in_box(|| reuse::handle(shared, pre, token, request, origin)),
        None => Box::pin(async { Err(HandleError::Stopped) }),
    }
}

/// Lets the other requests of a [`batch`] run before this one's response is written.
pub(crate) async fn finish_batch(shared: &Shared) {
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
