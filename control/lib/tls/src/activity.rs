//! Tracks a connection's requests: whether there has been one, and how many are in flight.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use std::sync::{Mutex, PoisonError};
use tokio::time::Instant;

use crate::ResponseBody;

/// The requests of one connection.
pub(crate) struct Activity(Mutex<State>);

struct State {
    seen: bool,
    under_way: usize,
    /// When the last request ended; meaningless while one is in flight.
    idle_since: Instant,
}

impl Activity {
    pub(crate) fn new() -> Self {
        Activity(Mutex::new(State {
            seen: false,
            under_way: 0,
            idle_since: Instant::now(),
        }))
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        // Nothing that holds the lock can panic.
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Counts a request as in flight until the result is dropped.
    pub(crate) fn begin(self: &Arc<Self>) -> Busy {
        self.change(|state| {
            state.seen = true;
            state.under_way += 1;
        });
        Busy(Arc::clone(self))
    }

    /// How long no request has been in flight; `None` if there never was one.
    pub(crate) fn idle_for(&self) -> Option<Duration> {
        self.change(|state| match (state.seen, state.under_way) {
            (false, _) => None,
            (true, 0) => Some(state.idle_since.elapsed()),
            (true, _) => Some(Duration::ZERO),
        })
    }
}

/// An in-flight request.
pub(crate) struct Busy(Arc<Activity>);

impl Busy {
    /// Keeps the request in flight until its response body is sent.
    pub(crate) fn until_sent(self, body: Body) -> Body {
        Body::new(Sending {
            body: ResponseBody::new(body),
            _busy: self,
        })
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.change(|state| {
            state.under_way -= 1;
            state.idle_since = Instant::now();
        });
    }
}

struct Sending {
    body: ResponseBody<Body>,
    _busy: Busy,
}

impl hyper::body::Body for Sending {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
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
    use http_body_util::{Full, Limited};
    use hyper_util::rt::TokioIo;
    use std::convert::Infallible;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn an_answer_that_breaks_off_at_once_has_a_head() {
        let activity = Arc::new(Activity::new());
        let service = hyper::service::service_fn(|_: hyper::Request<hyper::body::Incoming>| {
            let busy = activity.begin();
            let body = Limited::new(Full::new(Bytes::from_static(b"too much")), 3);
            let body = busy.until_sent(Body::new(body));
            async { Ok::<_, Infallible>(hyper::Response::new(body)) }
        });
        let (near, mut far) = tokio::io::duplex(4096);
        let serving = hyper::server::conn::http1::Builder::new()
            .serve_connection(TokioIo::new(near), service);
        let mut answer = String::new();
        let asked = async {
            let request = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n";
            far.write_all(request).await.unwrap();
            far.read_to_string(&mut answer).await.unwrap();
        };
        let (served, ()) = tokio::join!(serving, asked);
        assert!(served.is_err(), "the connection cannot be used again");
        assert!(answer.starts_with("HTTP/1.1 200 "), "{answer:?}");
        assert!(answer.ends_with("\r\n\r\n"), "{answer:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_idle_once_its_last_answer_is_sent() {
        let activity = Arc::new(Activity::new());
        let wait = || tokio::time::sleep(Duration::from_secs(5));
        assert_eq!(activity.idle_for(), None, "no request yet");
        let first = activity.begin();
        let second = activity.begin();
        wait().await;
        assert_eq!(activity.idle_for(), Some(Duration::ZERO));
        drop(first);
        let body = second.until_sent(Body::empty());
        wait().await;
        assert_eq!(activity.idle_for(), Some(Duration::ZERO));
        drop(body);
        wait().await;
        assert_eq!(activity.idle_for(), Some(Duration::from_secs(5)));
    }
}
