//! A series of requests to the CA. It exposes the status and `Retry-After` of the last one, which the ACME library omits.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::StatusCode;
use http::header::RETRY_AFTER;
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use parking_lot::Mutex;

use crate::Issuer;

/// The result of a request.
#[derive(Clone, Copy, Default)]
pub(crate) struct Outcome {
    /// `None` unless a complete response arrived.
    pub(crate) status: Option<StatusCode>,
    pub(crate) retry_after: Option<Duration>,
    /// The request failed, and can succeed if it is repeated.
    pub(crate) is_transient: bool,
}

/// Clones share the outcome, so their requests must not overlap.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) issuer: Issuer,
    last: Arc<Mutex<Outcome>>,
}

impl Session {
    pub(crate) fn new(issuer: &Issuer) -> Self {
        Self {
            issuer: issuer.clone(),
            last: Arc::default(),
        }
    }

    pub(crate) fn last(&self) -> Outcome {
        *self.last.lock()
    }
}

impl HttpClient for Session {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let (response, last) = (self.issuer.request(request), self.last.clone());
        Box::pin(async move {
            *last.lock() = Outcome {
                is_transient: true,
                ..Outcome::default()
            };
            let BytesResponse {
                mut parts,
                mut body,
            } = response.await?;
            let body = body.into_bytes().await.map_err(Error::Other)?;
            *last.lock() = Outcome {
                status: Some(parts.status),
                retry_after: euston_retry::retry_after(&parts.headers, SystemTime::now()),
                is_transient: euston_retry::is_transient(parts.status),
            };
            // The library panics on a value that overflows the clock.
            parts.headers.remove(RETRY_AFTER);
            let body = Box::new(body);
            Ok(BytesResponse { parts, body })
        })
    }
}
