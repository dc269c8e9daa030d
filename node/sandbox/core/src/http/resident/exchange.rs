//! One request to a resident container, from its admission until a worker finishes it.

use super::response::Writer;
use crate::cpu::StartPermit;
use crate::host::outbound::TraceContext;
use crate::http::body::Body;
use crate::http::gate::{Entered, Origin};
use crate::http::serve::HandlerStart;
use bytes::{Buf, Bytes};
use http::request::Parts;
use http_body::Body as _;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use tokio::time::Instant;
use tokio_util::task::task_tracker::TaskTrackerToken;
use wasmtime::component::{ComponentType, Lower};

const READ_BYTES_MAX: usize = 64 << 10;

/// A part of a request's body.
#[derive(ComponentType, Lower)]
#[component(record)]
pub(crate) struct Chunk {
    data: Vec<u8>,
    #[component(name = "is-last")]
    is_last: bool,
}

/// What an exchange has until a worker accepts it.
pub(super) struct Queued {
    pub(super) head: Parts,
    pub(super) observer: Option<HandlerStart>,
    /// Keeps later requests in the gate, which sheds them if the workers fall behind.
    pub(super) start: Option<StartPermit>,
}

pub(super) struct Exchange {
    /// The index of the worker that accepted it.
    pub(super) worker: Option<usize>,
    pub(super) is_probe: bool,
    pub(super) deadline: Instant,
    pub(super) trace: TraceContext,
    pub(super) response: Writer,
    pub(super) entered: Entered,
    /// `None` after an error.
    body: Option<Body>,
    unread: Bytes,
    _token: TaskTrackerToken,
}

impl Exchange {
    pub(super) fn new(
        head: &Parts,
        body: Body,
        response: Writer,
        origin: Origin,
        deadline: Instant,
        (entered, _token): (Entered, TaskTrackerToken),
    ) -> Self {
        Self {
            worker: None,
            is_probe: origin == Origin::Probe,
            deadline,
            trace: TraceContext::of(&head.headers, &head.extensions),
            response,
            entered,
            body: Some(body),
            unread: Bytes::new(),
            _token,
        }
    }

    pub(super) fn has_body(&self) -> bool {
        self.body.as_ref().is_some_and(|body| !body.is_end_stream())
    }

    /// What has arrived of the request's body; `None` if it was interrupted.
    pub(super) fn read(&mut self, waker: &Waker) -> Option<Chunk> {
        let body = self.body.as_mut()?;
        while self.unread.is_empty() && !body.is_end_stream() {
            match Pin::new(&mut *body).poll_frame(&mut Context::from_waker(waker)) {
                Poll::Ready(Some(Ok(frame))) => self.unread = frame.into_data().unwrap_or_default(),
                Poll::Ready(Some(Err(_))) => {
                    self.body = None;
                    return None;
                }
                Poll::Ready(None) => *body = Body::default(),
                Poll::Pending => break,
            }
        }
        let data = self.unread[..self.unread.len().min(READ_BYTES_MAX)].to_vec();
        self.unread.advance(data.len());
        let is_last = self.unread.is_empty() && body.is_end_stream();
        Some(Chunk { data, is_last })
    }
}
