//! Drains the body of a request that the handler did not read to its end.
//!
//! Many clients read the response only after they have sent the whole request. Over HTTP/1, if the
//! server rejects a request early and closes, the kernel resets the connection and the response is
//! lost. So the rest of the body is read and discarded for a limited time while the response is
//! sent, like nginx's `lingering_close`. If it ends in time, the connection stays open. HTTP/2 does
//! not need this, because streams end independently.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::Request;
use http::header::EXPECT;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Frame, SizeHint};
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

/// The most bytes discarded per body: twenty times what the API accepts. Beyond it the connection
/// is closed.
const BYTES_MAX: usize = 64 << 20;
/// The time limit for draining, like nginx's `lingering_time`.
const TIME_MAX: Duration = Duration::from_secs(30);
/// The time limit while no data arrives.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Wraps an HTTP/1 request so that its body is drained if it is dropped early.
pub(crate) fn heard_out(request: Request<Body>) -> Request<Body> {
    let unasked = request.headers().contains_key(EXPECT);
    request.map(|body| {
        if body.is_end_stream() {
            return body;
        }
        Body::new(HeardOut {
            body: Some(body),
            unasked,
        })
    })
}

struct HeardOut {
    /// `None` once it has ended.
    body: Option<Body>,
    /// The client waits for `100 Continue` before it sends the body, and polling the body would
    /// send that.
    unasked: bool,
}

impl hyper::body::Body for HeardOut {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.unasked = false;
        let Some(body) = &mut self.body else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        if !matches!(frame, Some(Ok(_))) {
            self.body = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let ended = || SizeHint::with_exact(0);
        self.body.as_ref().map_or_else(ended, Body::size_hint)
    }
}

impl Drop for HeardOut {
    fn drop(&mut self) {
        let body = self.body.take().filter(|body| !body.is_end_stream());
        if let Some(body) = body
            && !self.unasked
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(discard(body));
        }
    }
}

async fn discard(mut body: Body) {
    let end = Instant::now() + TIME_MAX;
    let mut left = BYTES_MAX;
    loop {
        let patience = end.min(Instant::now() + SILENCE_MAX);
        let Ok(Some(Ok(frame))) = timeout_at(patience, body.frame()).await else {
            return;
        };
        let bytes = frame.data_ref().map_or(0, Bytes::len);
        match left.checked_sub(bytes) {
            Some(rest) => left = rest,
            None => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    const PIECE: usize = 1 << 20;

    /// A body that yields `pieces` chunks, and then ends or stalls.
    struct Coming {
        pieces: usize,
        ends: bool,
        taken: Arc<AtomicUsize>,
    }

    impl hyper::body::Body for Coming {
        type Data = Bytes;
        type Error = axum::Error;

        fn poll_frame(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
            if self.taken.load(Ordering::Relaxed) < self.pieces {
                self.taken.fetch_add(1, Ordering::Relaxed);
                Poll::Ready(Some(Ok(Frame::data(vec![0_u8; PIECE].into()))))
            } else if self.ends {
                Poll::Ready(None)
            } else {
                Poll::Pending
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_dropped_is_heard_out_within_bounds() {
        let most = BYTES_MAX / PIECE + 1;
        for (what, pieces, ends, expects, asked, taken) in [
            ("all of it", 10, true, false, false, 10),
            ("what was begun", 10, true, true, true, 10),
            ("what was not asked for", 10, true, true, false, 0),
            ("what stops coming", 3, false, false, false, 3),
            ("what never ends", usize::MAX, false, false, false, most),
        ] {
            let count = Arc::new(AtomicUsize::new(0));
            let mut request = Request::new(Body::new(Coming {
                pieces,
                ends,
                taken: count.clone(),
            }));
            if expects {
                let go_on = http::HeaderValue::from_static("100-continue");
                request.headers_mut().insert(EXPECT, go_on);
            }
            let mut body = heard_out(request).into_body();
            if asked {
                assert!(body.frame().await.unwrap().is_ok(), "{what}");
            }
            let begun = Instant::now();
            drop(body);
            while Arc::strong_count(&count) > 1 {
                assert!(begun.elapsed() <= TIME_MAX, "{what}: still held");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            assert_eq!(count.load(Ordering::Relaxed), taken, "{what}");
        }
    }
}
