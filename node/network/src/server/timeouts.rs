//! Disconnects clients that stop reading a response or sending a request body.

use super::linger::{Linger, Upload};
use crate::body::{Body, BoxError};
use bytes::Bytes;
use http::Response;
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// How long a client may make no progress in reading or sending. Mobile networks pause for a few
/// seconds; a longer stall only wastes memory and a connection.
const STALL_MAX: Duration = Duration::from_secs(60);

/// A timer that starts at the first wait.
#[derive(Default)]
struct StallTimer(Option<Pin<Box<Sleep>>>);

impl StallTimer {
    fn progress(&mut self) {
        self.0 = None;
    }

    fn is_over(&mut self, cx: &mut Context<'_>) -> bool {
        let timer = self.0.get_or_insert_with(|| Box::pin(sleep(STALL_MAX)));
        timer.as_mut().poll(cx).is_ready()
    }
}

/// The length of the preface that distinguishes HTTP/2 from HTTP/1 (RFC 9113, 3.4). Hyper waits for
/// it without a timeout. No request that reaches a pod is shorter.
const OPENING_BYTES: usize = 24;

/// A connection with timeouts for its first bytes and for writes.
pub(crate) struct TimeoutStream<T> {
    io: T,
    timer: StallTimer,
    /// The timer for the first bytes, and how many are still missing.
    opening: (StallTimer, usize),
    linger: Linger,
}

impl<T> TimeoutStream<T> {
    pub(crate) fn new(io: T) -> Self {
        Self {
            io,
            timer: StallTimer::default(),
            opening: (StallTimer::default(), OPENING_BYTES),
            linger: Linger::default(),
        }
    }

    pub(crate) fn upload(&self) -> Upload {
        self.linger.upload.clone()
    }

    fn checked<R>(
        &mut self,
        cx: &mut Context<'_>,
        outcome: Poll<io::Result<R>>,
    ) -> Poll<io::Result<R>> {
        if outcome.is_ready() {
            self.timer.progress();
        } else if self.timer.is_over(cx) {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        outcome
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for TimeoutStream<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let outcome = Pin::new(&mut self.io).poll_read(cx, buf);
        let (timer, missing) = &mut self.opening;
        if *missing > 0 {
            *missing = missing.saturating_sub(buf.filled().len() - before);
            if *missing == 0 {
                timer.progress();
            } else if outcome.is_pending() && timer.is_over(cx) {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        outcome
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TimeoutStream<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.io).poll_write(cx, buf);
        self.checked(cx, outcome)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.io).poll_write_vectored(cx, bufs);
        self.checked(cx, outcome)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outcome = Pin::new(&mut self.io).poll_flush(cx);
        self.checked(cx, outcome)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.linger.has_begun() {
            let outcome = Pin::new(&mut self.io).poll_shutdown(cx);
            ready!(self.checked(cx, outcome))?;
        }
        let Self { io, linger, .. } = &mut *self;
        linger.poll(io, cx).map(Ok)
    }
}

struct ReadTimeout {
    body: Body,
    timer: StallTimer,
    activity: Activity,
}

/// Tells a request's body that its response is making progress. Only a body of unknown length has one.
#[derive(Clone, Default)]
pub(crate) struct Activity(Option<Arc<AtomicBool>>);

impl Activity {
    /// Keeps a bidirectional stream open while its client only listens.
    pub(crate) fn follow(self, response: Response<Body>) -> Response<Body> {
        // Without another holder, the request's body has ended.
        let Some(is_active) = self.0.filter(|shared| Arc::strong_count(shared) > 1) else {
            return response;
        };
        response.map(|body| {
            let noting = body.map_frame(move |frame| {
                is_active.store(true, Ordering::Relaxed);
                frame
            });
            noting.boxed_unsync()
        })
    }

    fn take(&self) -> bool {
        (self.0.as_ref()).is_some_and(|is_active| is_active.swap(false, Ordering::Relaxed))
    }
}

/// Wraps a request body so that it fails when it and its response stall.
pub(crate) fn with_read_timeout(body: Body) -> (Body, Activity) {
    use http_body::Body as _;
    if body.is_end_stream() {
        return (body, Activity(None));
    }
    let shared = Activity(body.size_hint().exact().is_none().then(Arc::default));
    let (timer, activity) = (StallTimer::default(), shared.clone());
    (
        ReadTimeout {
            body,
            timer,
            activity,
        }
        .boxed_unsync(),
        shared,
    )
}

impl http_body::Body for ReadTimeout {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let outcome = Pin::new(&mut self.body).poll_frame(cx);
        while outcome.is_pending() && self.timer.is_over(cx) {
            if !self.activity.take() {
                let why = "timed out reading the request body from the client";
                return Poll::Ready(Some(Err(why.into())));
            }
            self.timer.progress();
        }
        let frame = ready!(outcome);
        self.timer.progress();
        Poll::Ready(frame)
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
    use http_body_util::StreamBody;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test(start_paused = true)]
    async fn a_stalled_client_is_disconnected() {
        let (client, server) = tokio::io::duplex(10);
        let written = TimeoutStream::new(server).write_all(&[0; 100]).await;
        assert_eq!(written.unwrap_err().kind(), io::ErrorKind::TimedOut);
        drop(client);
        let never = futures::stream::pending::<Result<Frame<Bytes>, BoxError>>();
        let (body, _) = with_read_timeout(StreamBody::new(never).boxed_unsync());
        let error = body.collect().await.unwrap_err();
        assert!(error.to_string().contains("timed out reading"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_may_only_listen_while_the_server_sends() {
        use futures::StreamExt;
        let never = futures::stream::pending::<Result<Frame<Bytes>, BoxError>>();
        let (request, activity) = with_read_timeout(StreamBody::new(never).boxed_unsync());
        let ticks = futures::stream::iter(0..600).then(|_| async {
            sleep(Duration::from_secs(1)).await;
            Ok(Frame::data(Bytes::from_static(b"x")))
        });
        let response = activity.follow(Response::new(StreamBody::new(ticks).boxed_unsync()));
        tokio::spawn(response.into_body().collect());
        let started = tokio::time::Instant::now();
        request.collect().await.unwrap_err();
        let seconds = started.elapsed().as_secs();
        assert!((660..=720).contains(&seconds), "{seconds}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_begins_soon_or_ends() {
        for (sent, expect) in [
            ("", false),
            ("P", false),
            ("GET / HTTP/1.1\r\nhost: a.example", true),
        ] {
            let (mut client, server) = tokio::io::duplex(100);
            client.write_all(sent.as_bytes()).await.unwrap();
            let mut server = TimeoutStream::new(server);
            let mut all = vec![0; sent.len() + 1];
            let reading = server.read_exact(&mut all);
            let ended = tokio::time::timeout(2 * STALL_MAX, reading).await;
            assert_eq!(ended.is_err(), expect, "{sent:?}");
        }
    }
}
