//! Limits on the size of a request's body, and on the time that a backend takes.

use crate::body::{Body, BoxError};
use bytes::Bytes;
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until, timeout};

/// How long and how much of a refused body is read. A client that is still sending may not see the response otherwise.
const LINGER: (Duration, usize) = (Duration::from_secs(5), 64 << 20);

/// The state of a request's body.
#[derive(Clone, Copy)]
enum State {
    /// The backend last took a part then.
    Read(Instant),
    /// The backend waits for the client.
    Waiting,
    TooLarge,
}

/// Follows a request's body on its way to the backend.
pub(in crate::gateway) struct Upload(Option<Arc<Mutex<State>>>, Instant);

impl Upload {
    /// Makes the body fail beyond `bytes_max`.
    pub(in crate::gateway) fn of(body: &mut Body, bytes_max: Option<u64>) -> Self {
        let now = Instant::now();
        let state = (!body.is_end_stream()).then(|| Arc::new(Mutex::new(State::Read(now))));
        if let Some(state) = state.clone() {
            let (inner, left) = (std::mem::take(body), bytes_max.unwrap_or(u64::MAX));
            *body = Uploading {
                body: inner,
                left,
                state,
            }
            .boxed_unsync();
        }
        Self(state, now)
    }

    fn state(&self) -> State {
        self.0
            .as_ref()
            .map_or(State::Read(self.1), |state| *state.lock())
    }

    pub(in crate::gateway) fn is_too_large(&self) -> bool {
        matches!(self.state(), State::TooLarge)
    }

    /// Completes at the deadline, or when the backend has not read for `idle`.
    pub(in crate::gateway) async fn expired(
        &self,
        deadline: Option<Instant>,
        idle: Option<Duration>,
    ) {
        loop {
            let since = match self.state() {
                State::Read(since) => since,
                _ => Instant::now(),
            };
            match idle
                .map(|idle| since + idle)
                .into_iter()
                .chain(deadline)
                .min()
            {
                None => std::future::pending().await,
                Some(next) if next <= Instant::now() => return,
                Some(next) => sleep_until(next).await,
            }
        }
    }
}

/// Discards the rest of a refused body in the background.
pub(in crate::gateway) fn linger(mut body: Body) {
    tokio::spawn(timeout(LINGER.0, async move {
        let mut bytes = 0;
        while let Some(Ok(frame)) = body.frame().await
            && bytes < LINGER.1
        {
            bytes += frame.data_ref().map_or(0, Bytes::len);
        }
    }));
}

struct Uploading {
    body: Body,
    left: u64,
    state: Arc<Mutex<State>>,
}

impl http_body::Body for Uploading {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        const TOO_LARGE: &str = "the request's body is too large";
        if matches!(*self.state.lock(), State::TooLarge) {
            return Poll::Ready(Some(Err(TOO_LARGE.into())));
        }
        let outcome = Pin::new(&mut self.body).poll_frame(cx);
        let bytes = match &outcome {
            Poll::Ready(Some(Ok(frame))) => frame.data_ref().map_or(0, Bytes::len),
            _ => 0,
        };
        let Some(left) = self.left.checked_sub(bytes as u64) else {
            *self.state.lock() = State::TooLarge;
            linger(std::mem::take(&mut self.body));
            return Poll::Ready(Some(Err(TOO_LARGE.into())));
        };
        self.left = left;
        *self.state.lock() = match outcome {
            Poll::Pending => State::Waiting,
            Poll::Ready(_) => State::Read(Instant::now()),
        };
        outcome
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream() && !matches!(*self.state.lock(), State::TooLarge)
    }

    fn size_hint(&self) -> SizeHint {
        match *self.state.lock() {
            State::TooLarge => SizeHint::new(),
            _ => self.body.size_hint(),
        }
    }
}

/// Makes a response's body fail if it waits for the backend at the deadline, or for longer than `idle`.
pub(in crate::gateway) fn timed(
    body: Body,
    deadline: Option<Instant>,
    idle: Option<Duration>,
) -> Body {
    match body.is_end_stream() || (deadline.is_none() && idle.is_none()) {
        true => body,
        false => Timed {
            body,
            deadline,
            idle,
            timer: None,
        }
        .boxed_unsync(),
    }
}

struct Timed {
    body: Body,
    deadline: Option<Instant>,
    idle: Option<Duration>,
    /// Runs while the body waits.
    timer: Option<Pin<Box<Sleep>>>,
}

impl http_body::Body for Timed {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let outcome = Pin::new(&mut self.body).poll_frame(cx);
        if outcome.is_ready() {
            self.timer = None;
            return outcome;
        }
        if self.timer.is_none() {
            let ends = self
                .idle
                .map(|idle| Instant::now() + idle)
                .into_iter()
                .chain(self.deadline);
            self.timer = ends.min().map(|end| Box::pin(sleep_until(end)));
        }
        match self
            .timer
            .as_mut()
            .is_some_and(|timer| timer.as_mut().poll(cx).is_ready())
        {
            true => Poll::Ready(Some(Err("the route's timeout has expired".into()))),
            false => Poll::Pending,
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
    use futures::StreamExt;
    use http_body_util::StreamBody;

    /// A byte after each pause.
    fn paced(seconds: &'static [u64]) -> Body {
        let frames = futures::stream::iter(seconds).then(|seconds| async {
            tokio::time::sleep(Duration::from_secs(*seconds)).await;
            Ok(Frame::data(Bytes::from_static(b"x")))
        });
        StreamBody::new(frames).boxed_unsync()
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_timeout_spares_a_stream_and_a_slow_client() {
        let idle = Some(Duration::from_secs(5));
        assert!(timed(paced(&[4, 4, 4]), None, idle).collect().await.is_ok());
        assert!(timed(paced(&[4, 6]), None, idle).collect().await.is_err());
        let deadline = Some(Instant::now() + Duration::from_secs(10));
        assert!(
            timed(paced(&[4, 4, 4]), deadline, idle)
                .collect()
                .await
                .is_err()
        );

        let (mut body, started) = (paced(&[20, 20]), Instant::now());
        let upload = Upload::of(&mut body, None);
        tokio::spawn(body.collect());
        upload.expired(None, idle).await;
        assert_eq!(started.elapsed().as_secs(), 45);
    }
}
