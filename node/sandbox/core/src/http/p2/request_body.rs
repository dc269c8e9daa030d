//! Takes a request's body away from an instance that outlives the request.
//!
//! A guest with a garbage collector may keep its handle to an unread body. The client's connection cannot carry another request
//! until that body is dropped.

use crate::http::body::{Body, BoxError};
use bytes::Bytes;
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

type Slot = Arc<Mutex<Option<Body>>>;

/// Drops the body when it is dropped.
pub(super) struct BodyGuard(Slot);

impl BodyGuard {
    /// Replaces `body` by one that fails once the guard is gone. An empty body needs no guard.
    pub(super) fn attach(body: &mut Body) -> Option<Self> {
        if body.is_end_stream() {
            return None;
        }
        let slot = Arc::new(Mutex::new(Some(std::mem::take(body))));
        *body = Guarded(Arc::clone(&slot)).boxed_unsync();
        Some(Self(slot))
    }
}

impl Drop for BodyGuard {
    fn drop(&mut self) {
        self.0.lock().take();
    }
}

struct Guarded(Slot);

impl http_body::Body for Guarded {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match &mut *self.0.lock() {
            Some(body) => Pin::new(body).poll_frame(cx),
            None => Poll::Ready(Some(Err("its handler has returned".into()))),
        }
    }

    fn size_hint(&self) -> SizeHint {
        let body = self.0.lock();
        body.as_ref().map(Body::size_hint).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::body::{empty, full};

    #[tokio::test]
    async fn a_body_is_readable_only_while_its_guard_lives() {
        assert!(BodyGuard::attach(&mut empty()).is_none());
        let (mut read, mut kept) = (full("read"), full("kept"));
        let _guard = BodyGuard::attach(&mut read);
        assert_eq!(read.collect().await.unwrap().to_bytes(), "read");
        drop(BodyGuard::attach(&mut kept));
        assert!(kept.collect().await.is_err());
    }
}
