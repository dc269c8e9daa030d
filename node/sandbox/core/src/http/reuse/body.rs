//! The body of a guest's response.

use super::open_requests::Held;
use super::sandbox::SharedState;
use crate::container::Shared;
use crate::error::HandleError;
use crate::http::body::BoxError;
use crate::http::serve::Allowance;
use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body as _, Frame, SizeHint};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use tokio::time::{Instant, Sleep};
use wasmtime_wasi_http::Error;
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;

/// The most frames that a finished body has ready: data, trailers and the end. A body with more is
/// one that the guest forwards from elsewhere.
const FINISHED_MAX: usize = 3;

/// A response body that streams until the request's deadline.
pub(super) struct ResponseBody {
    source: Arc<Mutex<Source>>,
    state: Arc<SharedState>,
    /// Whether the sandbox still has to feed it.
    is_open: bool,
    /// Whether its caller has it. Until then the sandbox's own deadline applies.
    pub(super) is_sent: bool,
    shared: Arc<Shared>,
    left: Allowance,
    deadline: Instant,
    /// Created when the reader first has to wait.
    sleep: Option<Pin<Box<Sleep>>>,
    held: Held,
}

impl ResponseBody {
    pub(super) fn new(
        body: HyperOutgoingBody,
        state: Arc<SharedState>,
        shared: Arc<Shared>,
        deadline: Instant,
        held: Held,
    ) -> Self {
        let source = Arc::new(Mutex::new(Source::new(body)));
        state.add_body(&source);
        Self {
            source,
            state,
            is_open: true,
            is_sent: false,
            left: Allowance::new(&shared),
            shared,
            deadline,
            sleep: None,
            held,
        }
    }

    /// See [`Gate::begin_stream`](crate::http::gate::Gate::begin_stream).
    pub(super) fn begin_stream(&mut self, head: &HeaderMap) {
        if self.is_open {
            self.shared.gate.begin_stream(head, &mut self.held.0);
        }
    }

    fn close(&mut self) {
        if std::mem::take(&mut self.is_open) {
            self.state.remove_body(&self.source);
            // The rest depends only on the client.
            drop(std::mem::take(&mut self.held.0));
        }
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        if self.is_open && self.size_hint().exact() != Some(0) {
            self.state.drop_response();
        }
        self.close();
    }
}

/// A guest's body, shared by its reader and by the sandbox, which drains it on failure.
///
/// wasmtime ends a body in the same way whether the guest finished it or failed, so an end counts
/// only if it came before the failure.
pub(super) struct Source {
    body: HyperOutgoingBody,
    /// Taken out of the body, and not read yet. `None` is the end.
    pieces: VecDeque<Option<Result<Frame<Bytes>, Error>>>,
    reader: Waker,
}

impl Source {
    fn new(body: HyperOutgoingBody) -> Self {
        Self {
            body,
            pieces: VecDeque::new(),
            reader: Waker::noop().clone(),
        }
    }

    /// The next piece, or the failure of the sandbox.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        state: &SharedState,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if self.pieces.is_empty() {
            let Poll::Ready(piece) = Pin::new(&mut self.body).poll_frame(cx) else {
                self.reader.clone_from(cx.waker());
                return Poll::Pending;
            };
            // Checked after polling: the failure is recorded before the sandbox is dropped.
            if piece.is_none()
                && let Some(error) = state.failure()
            {
                return Poll::Ready(Some(Err(Box::new(error.clone()))));
            }
            self.pieces.push_back(piece);
        }
        // Keep the end marker for later polls.
        let piece = self.pieces.pop_front_if(|piece| piece.is_some());
        Poll::Ready(piece.flatten().map(|piece| piece.map_err(Into::into)))
    }

    /// Called before the sandbox is dropped. Buffers the available frames, including the end if the
    /// guest has finished the body.
    pub(super) fn settle(&mut self) {
        let mut idle = Context::from_waker(Waker::noop());
        for _ in 0..FINISHED_MAX {
            if matches!(self.pieces.back(), Some(None | Some(Err(_)))) {
                break;
            }
            match Pin::new(&mut self.body).poll_frame(&mut idle) {
                Poll::Ready(piece) => self.pieces.push_back(piece),
                Poll::Pending => break,
            }
        }
        // The polls above replaced the reader's waker.
        self.reader.wake_by_ref();
    }
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        let next = this.source.lock().poll(cx, &this.state);
        match next {
            Poll::Ready(Some(Ok(frame))) => match this.left.count(&frame, &this.shared) {
                Ok(()) => Poll::Ready(Some(Ok(frame))),
                Err(error) => Poll::Ready(Some(Err(Box::new(error)))),
            },
            Poll::Ready(None) => {
                this.close();
                Poll::Ready(None)
            }
            Poll::Ready(error) => Poll::Ready(error),
            Poll::Pending if !this.is_sent => Poll::Pending,
            Poll::Pending => {
                let deadline = this.deadline;
                let sleep = this
                    .sleep
                    .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
                ready!(sleep.as_mut().poll(cx));
                Poll::Ready(Some(Err(Box::new(HandleError::Timeout(
                    this.shared.request_timeout,
                )))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        let source = self.source.lock();
        match source.pieces.front() {
            Some(piece) => piece.is_none(),
            None => source.body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        let source = self.source.lock();
        match source.pieces.is_empty() {
            true => source.body.size_hint(),
            false => SizeHint::default(),
        }
    }
}
