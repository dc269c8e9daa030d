//! The head and the body of a response, on their way from the guest to the caller.

use crate::container::Shared;
use crate::error::HandleError;
use crate::http::body::{Body, BoxError};
use crate::http::gather::Gathered;
use crate::http::serve::Allowance;
use bytes::Bytes;
use http::HeaderMap;
use http::header::CONTENT_LENGTH;
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use tokio::sync::oneshot;
use tokio_util::task::task_tracker::TaskTrackerToken;
use wasmtime_wasi_http::p2::bindings::http::types::ErrorCode;
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;

/// The head of the guest's response.
pub(super) type Head = Result<http::Response<HyperOutgoingBody>, ErrorCode>;

/// Passes the head of a response from the guest to its caller.
pub(super) struct HeadRelay {
    from_guest: oneshot::Receiver<Head>,
    caller: Option<oneshot::Sender<Head>>,
}

impl HeadRelay {
    /// Also returns the guest's end.
    pub(super) fn new(caller: oneshot::Sender<Head>) -> (Self, oneshot::Sender<Head>) {
        let (sender, from_guest) = oneshot::channel();
        let caller = Some(caller);
        (Self { from_guest, caller }, sender)
    }

    /// Passes the head on. False if the guest has not set one.
    pub(super) fn forward(&mut self) -> bool {
        self.inspect_and_forward(|_| {})
    }

    fn inspect_and_forward(&mut self, inspect: impl FnOnce(&HeaderMap)) -> bool {
        if let Ok(head) = self.from_guest.try_recv()
            && let Some(caller) = self.caller.take()
        {
            if let Ok(response) = &head {
                inspect(response.headers());
            }
            // If the caller has left, this drops the body, and the guest's writes fail.
            let _ = caller.send(head);
        }
        self.caller.is_none()
    }

    /// Runs a guest, and forwards the head when it pauses or returns. Most responses are complete by then, so they wake the caller
    /// once and reach the client in one piece. A guest that keeps computing is interrupted at the next tick. If it fails before
    /// then, nothing has been sent and the caller gets the failure instead. `on_stream` sees a head that is sent while the guest runs.
    pub(super) fn run<T>(
        &mut self,
        mut guest: Pin<&mut impl Future<Output = wasmtime::Result<T>>>,
        mut on_stream: impl FnMut(&HeaderMap),
    ) -> impl Future<Output = wasmtime::Result<T>> {
        poll_fn(move |cx| {
            let outcome = guest.as_mut().poll(cx);
            match outcome {
                Poll::Pending => self.inspect_and_forward(&mut on_stream),
                Poll::Ready(Ok(_)) => self.forward(),
                Poll::Ready(Err(_)) => false,
            };
            outcome
        })
    }
}

/// What a request's guest and its response body share. It lives until both have ended.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) failure: OnceLock<HandleError>,
    /// A body that was read up to its `Content-Length`. hyper drops it at that point, which would fail the guest's last flush.
    delivered: Mutex<Option<HyperOutgoingBody>>,
    unattended: OnceLock<TaskTrackerToken>,
}

/// The caller's side of a request. If it is dropped before the end of the response, the handler counts as unattended.
pub(super) struct Caller {
    shared: Arc<Shared>,
    outcome: Arc<Outcome>,
    has_whole_response: bool,
}

impl Caller {
    pub(super) fn new(shared: &Arc<Shared>, outcome: Arc<Outcome>) -> Self {
        Self {
            shared: Arc::clone(shared),
            outcome,
            has_whole_response: false,
        }
    }

    pub(super) fn failure(&self) -> Option<&HandleError> {
        self.outcome.failure.get()
    }

    /// The body of the result ends in an error if a failure is set before its end.
    pub(super) fn receive(
        self,
        response: http::Response<HyperOutgoingBody>,
    ) -> http::Response<Body> {
        let length = response.headers().get(CONTENT_LENGTH);
        let unread = length.and_then(|length| length.to_str().ok()?.parse().ok());
        response.map(|body| {
            let body = GuestBody {
                body,
                left: Allowance::new(&self.shared),
                caller: self,
                unread,
            };
            Gathered::begin(body).boxed_unsync()
        })
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        if !self.has_whole_response {
            let _ = self
                .outcome
                .unattended
                .set(self.shared.gate.unattended.token());
        }
    }
}

/// wasmtime ends a body in the same way whether the guest finished it or failed. This tells the two apart.
struct GuestBody {
    body: HyperOutgoingBody,
    caller: Caller,
    left: Allowance,
    /// The bytes that remain of its `Content-Length`, if it has one.
    unread: Option<u64>,
}

impl Drop for GuestBody {
    fn drop(&mut self) {
        if self.unread == Some(0) && !std::mem::replace(&mut self.caller.has_whole_response, true) {
            *self.caller.outcome.delivered.lock() = Some(std::mem::take(&mut self.body));
        }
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
            Poll::Ready(Some(Ok(frame))) => match this.left.count(&frame, &this.caller.shared) {
                Ok(()) => {
                    let bytes = frame.data_ref().map_or(0, |data| data.len() as u64);
                    this.unread = this.unread.and_then(|unread| unread.checked_sub(bytes));
                    Poll::Ready(Some(Ok(frame)))
                }
                Err(error) => {
                    let _ = this.caller.outcome.failure.set(error.clone());
                    Poll::Ready(Some(Err(Box::new(error))))
                }
            },
            Poll::Ready(Some(Err(error))) => Poll::Ready(Some(Err(error.into()))),
            Poll::Ready(None) => match this.caller.failure() {
                Some(error) => Poll::Ready(Some(Err(Box::new(error.clone())))),
                None => {
                    this.caller.has_whole_response = true;
                    Poll::Ready(None)
                }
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

    #[tokio::test]
    async fn a_response_begins_when_its_guest_pauses() {
        let (caller, mut head) = oneshot::channel();
        let (mut relay, given) = HeadRelay::new(caller);
        let guest = async {
            assert!(given.send(Err(ErrorCode::HttpProtocolError)).is_ok());
            assert!(head.try_recv().is_err(), "its body may come with it");
            tokio::task::yield_now().await;
            assert!(head.try_recv().is_ok(), "it may take long from here on");
            Ok(())
        };
        assert!(relay.run(std::pin::pin!(guest), |_| {}).await.is_ok());
    }

    #[tokio::test]
    async fn the_head_of_a_guest_that_fails_before_a_pause_is_held_back() {
        let (caller, mut head) = oneshot::channel();
        let (mut relay, given) = HeadRelay::new(caller);
        let guest = async {
            assert!(given.send(Err(ErrorCode::HttpProtocolError)).is_ok());
            Err::<(), _>(wasmtime::Error::msg("it trapped"))
        };
        assert!(relay.run(std::pin::pin!(guest), |_| {}).await.is_err());
        assert!(head.try_recv().is_err(), "the caller can get the failure");
        assert!(relay.forward(), "or the response, if that was complete");
        assert!(head.try_recv().is_ok());
    }
}
