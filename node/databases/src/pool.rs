//! A bounded pool of server sessions. A session has one user at a time and is reset between users.

use crate::{Charge, Error, Limits};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// Connections of one container to one kind of database, in use or idle.
const CONNECTIONS_MAX: usize = 64;
/// The buffers of one connection, charged while it is in use.
const CONNECTION_BYTES: usize = 64 << 10;
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// For callers without a request timeout.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(600);
const RESET_TIMEOUT: Duration = Duration::from_secs(5);
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// An authenticated connection to a server.
pub(crate) trait Session: Send + Sized + 'static {
    /// Whether an idle session is still open, without waiting.
    fn is_open(&mut self) -> bool;

    /// Restores the state of a new session. `false` if it must be closed instead.
    fn reset(&mut self) -> impl Future<Output = bool> + Send;

    /// Closes a session with an unfinished call.
    fn abort(self) -> impl Future<Output = ()> + Send {
        async {}
    }
}

/// Bounds the connections in use.
pub(crate) struct Slots(Arc<Semaphore>);

impl Slots {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(CONNECTIONS_MAX)))
    }

    pub(crate) async fn acquire(&self) -> Result<OwnedSemaphorePermit, Error> {
        let slot = timeout(ACQUIRE_TIMEOUT, self.0.clone().acquire_owned()).await;
        slot.ok()
            .and_then(Result::ok)
            .ok_or(Error::TooManyConnections)
    }
}

/// Runs a client's future with a timeout. A panic of the client library fails only this connection.
pub(crate) async fn bounded<T>(
    limit: Duration,
    work: BoxFuture<'_, Result<T, Error>>,
) -> Result<T, Error> {
    match timeout(limit, AssertUnwindSafe(work).catch_unwind()).await {
        Ok(Ok(result)) => result,
        Ok(Err(_)) => Err(Error::protocol("the client failed to decode it")),
        Err(_) => Err(Error::Connection(format!(
            "the database did not respond within {} s",
            limit.as_secs()
        ))),
    }
}

pub(crate) struct Pool<S> {
    slots: Slots,
    idle: Mutex<Idle<S>>,
}

struct Idle<S> {
    /// Key, session and expiry, oldest first.
    sessions: VecDeque<(String, S, Instant)>,
    has_expiry_task: bool,
}

impl<S: Session> Pool<S> {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            slots: Slots::new(),
            idle: Mutex::new(Idle {
                sessions: VecDeque::new(),
                has_expiry_task: false,
            }),
        })
    }

    /// Takes an idle session with this key, or else awaits `connect`.
    pub(crate) async fn lease(
        self: &Arc<Self>,
        key: String,
        limits: Arc<dyn Limits>,
        connect: BoxFuture<'_, Result<S, Error>>,
    ) -> Result<Lease<S>, Error> {
        let buffers = Charge::of(&limits, CONNECTION_BYTES)?;
        let slot = self.slots.acquire().await?;
        let session = match self.take(&key) {
            Some(session) => session,
            None => bounded(CONNECT_TIMEOUT, connect).await?,
        };
        let held = Held {
            session: Some((session, slot)),
            in_call: false,
            key,
            pool: Arc::downgrade(self),
            runtime: Handle::current(),
        };
        Ok(Lease {
            held: Some(Box::new(held)).into(),
            limits,
            _buffers: buffers,
        })
    }

    fn take(&self, key: &str) -> Option<S> {
        let sessions = &mut self.idle.lock().sessions;
        while let Some(at) = sessions.iter().rposition(|idle| idle.0 == key) {
            let (_, mut session, _) = sessions.remove(at)?;
            if session.is_open() {
                return Some(session);
            }
        }
        if sessions.len() > self.slots.0.available_permits() {
            sessions.pop_front();
        }
        None
    }

    fn put(self: &Arc<Self>, key: String, session: S) {
        let mut idle = self.idle.lock();
        idle.sessions
            .push_back((key, session, Instant::now() + IDLE_TIMEOUT));
        if !std::mem::replace(&mut idle.has_expiry_task, true) {
            let pool = Arc::downgrade(self);
            tokio::spawn(async move {
                while let Some(next) = pool.upgrade().and_then(|pool| pool.expire()) {
                    tokio::time::sleep_until(next).await;
                }
            });
        }
    }

    /// Closes expired sessions and returns the next expiry.
    fn expire(&self) -> Option<Instant> {
        let (mut idle, now) = (self.idle.lock(), Instant::now());
        idle.sessions.retain(|(.., expiry)| *expiry > now);
        idle.has_expiry_task = !idle.sessions.is_empty();
        idle.sessions.front().map(|(.., expiry)| *expiry)
    }
}

/// Exclusive use of a session. Concurrent calls run in order.
pub(crate) struct Lease<S: Session> {
    held: tokio::sync::Mutex<Option<Box<Held<S>>>>,
    pub(crate) limits: Arc<dyn Limits>,
    _buffers: Charge,
}

impl<S: Session> Lease<S> {
    /// Runs one call, whose arguments take `request_bytes`. The session is closed if the call is dropped
    /// or fails with part of the response unread.
    pub(crate) async fn call<T>(
        &self,
        request_bytes: usize,
        call: impl FnOnce(&mut S) -> BoxFuture<'_, Result<T, Error>>,
    ) -> Result<T, Error> {
        let closed = || {
            Error::Connection("the connection was closed after a failed or cancelled call".into())
        };
        let _request = Charge::of(&self.limits, request_bytes)?;
        let mut place = self.held.lock().await;
        let mut held = place.take().ok_or_else(closed)?;
        held.in_call = true;
        let (session, _) = held.session.as_mut().ok_or_else(closed)?;
        let result = bounded(CALL_TIMEOUT, call(session)).await;
        if !matches!(result, Err(Error::Connection(_) | Error::Memory(_))) {
            held.in_call = false;
            *place = Some(held);
        }
        result
    }
}

struct Held<S: Session> {
    /// `None` only while dropping.
    session: Option<(S, OwnedSemaphorePermit)>,
    in_call: bool,
    key: String,
    pool: Weak<Pool<S>>,
    runtime: Handle,
}

impl<S: Session> Drop for Held<S> {
    fn drop(&mut self) {
        let Some((mut session, slot)) = self.session.take() else {
            return;
        };
        let (in_call, key, pool) = (
            self.in_call,
            std::mem::take(&mut self.key),
            self.pool.clone(),
        );
        // Reset now and not at the next use, so that an abandoned transaction releases its locks.
        self.runtime.spawn(async move {
            if in_call {
                // The session is closed either way.
                let _ = timeout(RESET_TIMEOUT, session.abort()).await;
            } else if timeout(RESET_TIMEOUT, session.reset()).await == Ok(true)
                && let Some(pool) = pool.upgrade()
            {
                pool.put(key, session);
            }
            drop(slot);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Unlimited;
    use tokio::time::sleep;

    /// Its reference count is the number of open sessions plus one.
    type Counter = Arc<()>;

    impl Session for Counter {
        fn is_open(&mut self) -> bool {
            true
        }

        async fn reset(&mut self) -> bool {
            true
        }
    }

    async fn lease(
        pool: &Arc<Pool<Counter>>,
        key: usize,
        open: &Counter,
    ) -> Result<Lease<Counter>, Error> {
        pool.lease(
            key.to_string(),
            Arc::new(Unlimited),
            Box::pin(async { Ok(open.clone()) }),
        )
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn sessions_are_bounded_and_expire() {
        let (pool, open) = (Pool::new(), Counter::default());
        let mut leases = Vec::new();
        for key in 0..CONNECTIONS_MAX {
            leases.push(lease(&pool, key, &open).await.unwrap());
        }
        assert_eq!(
            lease(&pool, 0, &open).await.err(),
            Some(Error::TooManyConnections)
        );
        drop(leases);
        for key in 100..300 {
            sleep(Duration::from_millis(1)).await;
            lease(&pool, key, &open).await.unwrap();
            assert_eq!(Arc::strong_count(&open), CONNECTIONS_MAX + 1);
        }
        sleep(IDLE_TIMEOUT * 2).await;
        assert_eq!(Arc::strong_count(&open), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_times_out_closes_its_session() {
        let (pool, open) = (Pool::new(), Counter::default());
        let lease = lease(&pool, 0, &open).await.unwrap();
        let stalled = lease
            .call::<()>(0, |_| Box::pin(std::future::pending()))
            .await;
        assert!(stalled.unwrap_err().to_string().contains("600 s"));
        assert!(lease.call(0, |_| Box::pin(async { Ok(()) })).await.is_err());
        sleep(Duration::from_millis(1)).await;
        assert_eq!(Arc::strong_count(&open), 1);
    }
}
