//! Runs an HTTP/1 connection in the task of its request, which saves two wake-ups. From its first upload or streamed response, a
//! connection has a task of its own.

use crate::body::{Body, BoxError, empty, full};
use crate::relay::Relay;
use crate::server::boxed;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use tokio::task::coop::unconstrained;

/// A connection's future; `None` once it has ended or has a task.
#[derive(Default)]
pub(super) struct Driver(pub(super) Option<BoxFuture<'static, ()>>);

impl Driver {
    pub(super) fn detach(&mut self, relay: &Relay) {
        if let Some(connection) = self.0.take() {
            relay.spawn_beside_guests(connection);
        }
    }

    fn poll(&mut self, waker: &Waker) {
        let cx = &mut Context::from_waker(waker);
        self.0
            .take_if(|connection| connection.as_mut().poll(cx).is_ready());
    }

    /// Waits for something that only the connection completes.
    pub(super) async fn until<T>(&mut self, outcome: impl Future<Output = T>) -> T {
        let mut outcome = pin!(unconstrained(outcome));
        poll_fn(|cx| {
            self.poll(cx.waker());
            match self.0 {
                Some(_) => outcome
                    .as_mut()
                    .poll(&mut Context::from_waker(Waker::noop())),
                None => outcome.as_mut().poll(cx),
            }
        })
        .await
    }

    /// Takes a response's body, and returns whether it is already complete.
    pub(super) fn receive(&mut self, relay: &Relay, mut rest: Incoming) -> (Body, bool) {
        let mut first = None;
        // Its first poll asks the connection for data.
        for _ in 0..2 {
            if first.is_none() && !rest.is_end_stream() {
                first = rest.frame().now_or_never().flatten();
            }
            self.poll(Waker::noop());
        }
        let data = first.as_ref().and_then(|one| one.as_ref().ok()?.data_ref());
        if rest.is_end_stream() && (data.is_some() || first.is_none()) {
            return (data.cloned().map_or_else(empty, full), true);
        }
        self.detach(relay);
        let rest = boxed(rest);
        (Begun { first, rest }.boxed_unsync(), false)
    }
}

/// A body whose first frame may have been read.
struct Begun {
    first: Option<hyper::Result<Frame<Bytes>>>,
    rest: Body,
}

impl http_body::Body for Begun {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match self.first.take() {
            Some(first) => Poll::Ready(Some(first.map_err(Into::into))),
            None => Pin::new(&mut self.rest).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.rest.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let data = (self.first.as_ref()).and_then(|one| one.as_ref().ok()?.data_ref());
        let read = data.map_or(0, |data| data.len() as u64);
        let rest = self.rest.size_hint().exact();
        rest.map_or_else(SizeHint::new, |rest| SizeHint::with_exact(read + rest))
    }
}
