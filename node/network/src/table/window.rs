//! Limits the requests that one node has in flight to a Service that scales with them. The rest wait, so that new pods get them.

use crate::body::{Body, BoxError};
use bytes::Bytes;
use euston_shares::{Backlog, Verdict};
use http_body_util::BodyExt;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// How often a waiting request looks for capacity and slow clients without being notified.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(crate) struct Window {
    state: Mutex<State>,
    /// Notified when another request may be sent.
    room: Notify,
}

#[derive(Debug, Default)]
struct State {
    in_flight: usize,
    started: u64,
    waiting: usize,
    /// The bodies in flight that wait for their clients. They stop counting once they have held up another request.
    stalled: usize,
    excuses_stalled: bool,
    backlog: Backlog,
    /// Counts the times that all waiting requests had to leave.
    flushes: u64,
    is_cpu_bound: bool,
}

impl Window {
    /// Admits a request if fewer than `most` are in flight and none waits.
    pub(crate) fn try_acquire(self: &Arc<Self>, most: usize) -> Option<ConcurrencyPermit> {
        let mut state = self.state.lock();
        (state.waiting == 0).then(|| self.take(&mut state, most))?
    }

    fn take(self: &Arc<Self>, state: &mut State, most: usize) -> Option<ConcurrencyPermit> {
        let most = most.saturating_add(state.stalled * usize::from(state.excuses_stalled));
        if state.in_flight >= most {
            return None;
        }
        state.in_flight += 1;
        state.started += 1;
        if state.in_flight < most && state.waiting > 0 {
            // A new pod may have added capacity.
            self.wake();
        }
        Some(ConcurrencyPermit(self.clone()))
    }

    /// Waits for a permit. With `detects_overload`, it returns `None` if the queue keeps growing. The caller bounds the wait.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        most: impl Fn() -> usize,
        detects_overload: bool,
    ) -> Option<ConcurrencyPermit> {
        let waiting = self.enqueue(detects_overload)?;
        let mut room = pin!(self.room.notified());
        loop {
            let is_late = timeout(PAUSE, &mut room).await.is_err();
            if !is_late {
                room.set(self.room.notified());
            }
            let (most, mut state) = (most(), self.state.lock());
            state.excuses_stalled |= is_late && state.stalled > 0;
            let permit = self.take(&mut state, most);
            if permit.is_some() || state.flushes != waiting.flushes {
                return permit;
            }
        }
    }

    fn enqueue(&self, detects_overload: bool) -> Option<Waiting<'_>> {
        let state = &mut *self.state.lock();
        if !detects_overload {
            state.backlog = Backlog::default();
        }
        match state
            .backlog
            .arrive(Instant::now().into_std(), state.waiting, state.started)
        {
            Verdict::Wait => {}
            Verdict::Refuse => return None,
            Verdict::Flush => {
                state.flushes += 1;
                self.room.notify_waiters();
            }
        }
        state.waiting += 1;
        Some(Waiting {
            window: self,
            flushes: state.flushes,
        })
    }

    /// Lets the first waiting request look for capacity.
    pub(super) fn wake(&self) {
        self.room.notify_one();
    }

    /// What a pod reported last: whether its requests are short and wait for CPU time.
    pub(crate) fn is_cpu_bound(&self) -> bool {
        self.state.lock().is_cpu_bound
    }

    pub(crate) fn set_cpu_bound(&self, is_cpu_bound: bool) {
        self.state.lock().is_cpu_bound = is_cpu_bound;
    }

    /// Notices when the body of a request, or of a response, waits for its client.
    pub(crate) fn watch(self: &Arc<Self>, body: &mut Body, is_response: bool) {
        let mut watched = Watched {
            body: std::mem::take(body),
            window: self.clone(),
            is_response,
            is_stalled: false,
        };
        watched.set_stalled(is_response);
        *body = watched.boxed_unsync();
    }
}

struct Waiting<'a> {
    window: &'a Window,
    flushes: u64,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.window.state.lock().waiting -= 1;
    }
}

/// A request in flight to a pod. Held until the response begins, or until it ends if pods have a concurrency limit.
pub(crate) struct ConcurrencyPermit(Arc<Window>);

impl Drop for ConcurrencyPermit {
    fn drop(&mut self) {
        self.0.state.lock().in_flight -= 1;
        self.0.wake();
    }
}

struct Watched {
    body: Body,
    window: Arc<Window>,
    is_response: bool,
    is_stalled: bool,
}

impl Watched {
    fn set_stalled(&mut self, is_stalled: bool) {
        if std::mem::replace(&mut self.is_stalled, is_stalled) == is_stalled {
            return;
        }
        let mut state = self.window.state.lock();
        state.stalled = if is_stalled {
            state.stalled + 1
        } else {
            state.stalled - 1
        };
        state.excuses_stalled &= state.stalled > 0;
        if is_stalled && state.excuses_stalled {
            self.window.wake();
        }
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        self.set_stalled(false);
    }
}

impl hyper::body::Body for Watched {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let next = Pin::new(&mut self.body).poll_frame(cx);
        let is_stalled = next.is_ready() == self.is_response;
        self.set_stalled(is_stalled);
        next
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

    #[tokio::test(start_paused = true)]
    async fn requests_in_flight_are_limited_unless_they_wait_for_their_clients() {
        for is_response in [false, true] {
            let window = Arc::new(Window::default());
            let _first = window.try_acquire(1).unwrap();
            assert!(window.try_acquire(1).is_none() && window.try_acquire(2).is_some());
            let mut silent = StreamBody::new(futures::stream::pending()).boxed_unsync();
            window.watch(&mut silent, is_response);
            assert!(futures::poll!(silent.frame()).is_pending());
            let second = timeout(PAUSE * 9, window.acquire(|| 1, false)).await;
            assert_eq!(second.is_err(), is_response);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_leave_a_queue_that_keeps_growing() {
        for (detects_overload, expect) in [(true, 90..120), (false, 500..501)] {
            let window = Arc::new(Window::default());
            let request = async |number: u64| {
                tokio::time::sleep(Duration::from_millis(number * 8)).await;
                let _permit = match window.try_acquire(1) {
                    Some(permit) => permit,
                    None => window.acquire(|| 1, detects_overload).await?,
                };
                tokio::time::sleep(Duration::from_millis(40)).await;
                Some(())
            };
            let all = futures::future::join_all((0..500).map(&request)).await;
            let served = all.iter().flatten().count();
            assert!(expect.contains(&served), "{served}");
        }
    }
}
