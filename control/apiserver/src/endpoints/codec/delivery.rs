//! Memory accounting and timeouts for slow request and response bodies. A body's memory counts
//! against a budget and is released after a deadline, even if the client never reads.
//!
//! hyper polls a body only when the client can accept more. A client that stops reading would thus
//! pin the body's memory for the life of the connection, so a separate task enforces the deadline.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use bytes::Bytes;
use euston_model::error::{ApiError, Result};
use euston_shares::{Permit, Pool, Tenant};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use http_body::Frame;
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// The memory budget in KiB for bodies in flight: responses larger than one chunk, and partly
/// received requests. 256 MiB holds about 80 bodies of the maximum size or thousands of slowly read
/// lists. Small responses do not use it. When it is exhausted, clients get 429.
const HELD_KIB_MAX: usize = 256 << 10;

/// A tenant's access to the memory budget for bodies in flight.
#[derive(Clone)]
pub struct Budget {
    pool: Pool,
    tenant: Tenant,
}

/// A part of the budget. Released on drop.
pub struct Held(Option<Permit>);

impl Budget {
    /// A full budget.
    pub fn new() -> Self {
        Self::of(HELD_KIB_MAX)
    }

    fn of(kib: usize) -> Self {
        Budget {
            pool: Pool::with_reserve(kib, kib / 16),
            tenant: Tenant::CLUSTER,
        }
    }

    /// The same budget, limited to the tenant's share.
    pub fn of_tenant(&self, tenant: Tenant) -> Self {
        Budget {
            pool: self.pool.clone(),
            tenant,
        }
    }

    /// Reserves `bytes`. One request takes at most half of the budget.
    ///
    /// # Errors
    /// 429 if too little is free.
    pub fn hold(&self, bytes: usize) -> Result<Held> {
        let kib = bytes.div_ceil(1024).min(HELD_KIB_MAX / 2);
        let permit = self
            .pool
            .try_acquire(&self.tenant, kib)
            .ok_or_else(exhausted)?;
        Ok(Held(Some(permit)))
    }

    /// Charges a request body to the budget as it is read. The [`Charge`] holds that memory until
    /// the response is ready.
    pub fn charge(&self, body: Body) -> (Body, Charge) {
        let held = Charge(Arc::new(Mutex::new(Held(None))));
        let charged = Charged {
            body,
            budget: self.clone(),
            held: held.0.clone(),
        };
        (Body::new(charged), held)
    }
}

fn exhausted() -> ApiError {
    ApiError::too_many_requests("too many large bodies are in flight, please try again later")
}

/// The budget held by a request body. Released on drop.
pub struct Charge(Arc<Mutex<Held>>);

impl Drop for Charge {
    fn drop(&mut self) {
        self.0.lock().0 = None;
    }
}

struct Charged {
    body: Body,
    budget: Budget,
    held: Arc<Mutex<Held>>,
}

impl http_body::Body for Charged {
    type Data = Bytes;
    type Error = axum::BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<std::result::Result<Frame<Bytes>, axum::BoxError>>> {
        let frame = match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
            None => return Poll::Ready(None),
            Some(frame) => frame?,
        };
        if let Some(data) = frame.data_ref().filter(|data| !data.is_empty()) {
            match &mut *self.held.lock() {
                Held(Some(permit)) => permit
                    .try_grow(data.len().div_ceil(1024))
                    .then_some(())
                    .ok_or_else(exhausted)?,
                held => *held = self.budget.hold(data.len())?,
            }
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.size_hint()
    }
}

/// The `ApiError` in an error's source chain, if there is one.
pub fn own_error<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a ApiError> {
    std::iter::successors(Some(error), |e| e.source()).find_map(|e| e.downcast_ref())
}

/// What happens to a body that misses its deadline.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Late {
    /// It ends normally. Used for watches, which may end at any time.
    Ends,
    /// It is aborted, so that a partial body is not mistaken for a complete one.
    Breaks,
}

/// A body that streams `pieces`. It drops them and `held` when they are sent, the client
/// disconnects, or `deadline` passes.
pub fn body(
    pieces: impl Stream<Item = Result<Bytes>> + Send + 'static,
    held: impl Send + 'static,
    deadline: Instant,
    late: Late,
) -> Body {
    let held: Box<dyn Send> = Box::new(held);
    let shared = Arc::new(Mutex::new(Some(Sending {
        pieces: pieces.boxed(),
        _held: held,
    })));
    let reaped = Arc::downgrade(&shared);
    let reaper = tokio::spawn(async move {
        tokio::time::sleep_until(deadline).await;
        if let Some(shared) = reaped.upgrade() {
            // Drop it outside the lock, because it may be large.
            let sending = shared.lock().take();
            drop(sending);
        }
    });
    Body::from_stream(Timed {
        shared,
        reaper: reaper.abort_handle(),
        late: Some(late),
    })
}

struct Sending {
    pieces: BoxStream<'static, Result<Bytes>>,
    _held: Box<dyn Send>,
}

struct Timed {
    shared: Arc<Mutex<Option<Sending>>>,
    reaper: AbortHandle,
    /// `None` once the timeout has been reported.
    late: Option<Late>,
}

impl Stream for Timed {
    type Item = Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        let mut shared = self.shared.lock();
        let Some(sending) = shared.as_mut() else {
            drop(shared);
            return Poll::Ready(match self.late.take() {
                Some(Late::Breaks) => Some(Err(ApiError::timeout(
                    "the client did not read the response in time",
                ))),
                _ => None,
            });
        };
        let piece = ready!(sending.pieces.poll_next_unpin(cx));
        if piece.is_none() {
            *shared = None;
            drop(shared);
            self.late = None;
        }
        Poll::Ready(piece)
    }
}

impl Drop for Timed {
    fn drop(&mut self) {
        self.reaper.abort();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http_body_util::BodyExt;

    use super::*;

    fn endless() -> impl Stream<Item = Result<Bytes>> + Send {
        futures::stream::repeat(Ok(Bytes::from_static(b"x")))
    }

    #[test]
    fn one_namespace_leaves_memory_for_the_others() {
        let all = Budget::new();
        let [greedy, quiet] =
            ["greedy", "quiet"].map(|name| all.of_tenant(Tenant::namespace(name)));
        let _held = Vec::from_iter(std::iter::from_fn(|| greedy.hold(1 << 20).ok()));
        assert!(quiet.hold(3 << 20).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_nobody_reads_lets_go_at_its_deadline() {
        for late in [Late::Ends, Late::Breaks] {
            let budget = Budget::of(8);
            let held = budget.hold(8 << 10).unwrap();
            assert_eq!(budget.hold(1).err().map(|e| e.code), Some(429));
            let deadline = Instant::now() + Duration::from_secs(60);
            let mut body = body(endless(), held, deadline, late);
            assert!(body.frame().await.unwrap().is_ok());
            tokio::time::sleep(Duration::from_secs(61)).await;
            assert!(budget.hold(8 << 10).is_ok(), "given back");
            match (late, body.frame().await) {
                (Late::Ends, None) | (Late::Breaks, Some(Err(_))) => {}
                (_, other) => panic!("{other:?}"),
            }
            assert!(body.frame().await.is_none());
        }
    }

    #[tokio::test]
    async fn a_body_that_is_dropped_or_sent_lets_go_at_once() {
        let budget = Budget::of(8);
        let deadline = Instant::now() + Duration::from_secs(60);
        let held = budget.hold(8 << 10).unwrap();
        drop(body(endless(), held, deadline, Late::Breaks));
        let held = budget.hold(8 << 10).unwrap();
        let short = endless().take(2);
        let sent = body(short, held, deadline, Late::Breaks).collect().await;
        assert_eq!(sent.unwrap().to_bytes(), "xx");
        assert!(budget.hold(8 << 10).is_ok());
    }

    #[tokio::test]
    async fn what_a_request_brings_is_charged_until_it_is_answered() {
        let budget = Budget::of(8);
        let (body, charge) = budget.charge(Body::from(vec![0; 5000]));
        assert_eq!(body.collect().await.unwrap().to_bytes().len(), 5000);
        assert!(budget.hold(4 << 10).is_err());
        drop(charge);
        assert!(budget.hold(8 << 10).is_ok());

        let (body, _charge) = budget.charge(Body::from(vec![0; 9000]));
        let error = body.collect().await.unwrap_err();
        assert_eq!(own_error(&error).map(|e| e.code), Some(429), "{error:?}");
    }
}
