//! The result of an operation that outlasts the head of its response.
//!
//! Bodies and the messages of handlers can quote SQL or data, so neither is recorded.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http_body::{Body as _, Frame, SizeHint};

use crate::audit::Record;

/// Dropping it completes the audit record.
pub(super) struct Outcome {
    pub(super) record: Arc<Record>,
    succeeded: OnceLock<bool>,
    is_incomplete: AtomicBool,
}

impl Outcome {
    pub(super) fn new(record: Arc<Record>) -> Arc<Self> {
        Arc::new(Self {
            record,
            succeeded: OnceLock::new(),
            is_incomplete: AtomicBool::new(false),
        })
    }

    /// The first report counts.
    pub(super) fn report(&self, succeeded: bool) {
        self.succeeded.get_or_init(|| succeeded);
    }

    /// Observes whether a streamed body reaches its end.
    pub(super) fn follow(self: Arc<Self>, response: Response) -> Response {
        if response.body().size_hint().exact().is_some() {
            return response;
        }
        let length = response.headers().get(CONTENT_LENGTH);
        let remaining = length.and_then(|length| length.to_str().ok()?.parse().ok());
        response.map(|body| {
            Body::new(Followed {
                body,
                outcome: self,
                remaining,
                has_ended: false,
                has_failed: false,
            })
        })
    }
}

impl Drop for Outcome {
    fn drop(&mut self) {
        match (self.succeeded.get(), *self.is_incomplete.get_mut()) {
            (Some(false), _) => self.record.set_failure("the operation failed"),
            (None, true) => self.record.set_failure("the response is incomplete"),
            _ => {}
        }
    }
}

struct Followed {
    body: Body,
    outcome: Arc<Outcome>,
    /// Of the announced length. hyper need not poll a body beyond it.
    remaining: Option<u64>,
    has_ended: bool,
    has_failed: bool,
}

impl http_body::Body for Followed {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        match &frame {
            Some(Ok(frame)) => {
                let sent = frame.data_ref().map_or(0, Bytes::len) as u64;
                self.remaining = self.remaining.map(|bytes| bytes.saturating_sub(sent));
            }
            Some(Err(_)) => self.has_failed = true,
            None => self.has_ended = true,
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Followed {
    fn drop(&mut self) {
        let has_ended = self.has_ended || self.body.is_end_stream();
        if self.has_failed || !self.remaining.map_or(has_ended, |bytes| bytes == 0) {
            self.outcome.is_incomplete.store(true, Ordering::Relaxed);
        }
    }
}
