//! A sandbox's queue of ready sources. A watch is a waker that the source keeps, and that queues the guest's token.

use crate::host::databases::deferred::DeferredStatements;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep};

/// Queued tokens at which `watch` traps: 16 for each socket of a pod. Earlier watches can add one more for each source.
const TOKENS_MAX: usize = 1 << 17;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum WatchError {
    #[error(
        "euston:process/readiness cannot watch this pollable: it supports sockets, their streams, name lookups and `stopping`"
    )]
    Unsupported,
    #[error("euston:process/readiness has {TOKENS_MAX} tokens that `wait` has not collected")]
    Full,
}

#[derive(Default)]
pub(crate) struct Readiness {
    pub(crate) notifier: Notifier,
    pub(super) wakes_next_timer: bool,
    pub(crate) statements: DeferredStatements,
    /// Kept between waits: postponing a timer takes no lock and wakes no thread.
    timer: Option<Pin<Box<Sleep>>>,
}

#[derive(Default)]
struct Queue {
    tokens: VecDeque<u32>,
    waiter: Option<Waker>,
}

/// Queues tokens for a sandbox.
#[derive(Clone, Default)]
pub(crate) struct Notifier(Arc<Mutex<Queue>>);

impl Notifier {
    pub(crate) fn report(&self, token: u32) {
        let mut queue = self.0.lock();
        queue.tokens.push_back(token);
        let waiter = queue.waiter.take();
        drop(queue);
        if let Some(waiter) = waiter {
            waiter.wake();
        }
    }

    /// Removes a token that has become useless. A guest that always has work may never collect it.
    pub(crate) fn forget(&self, token: u32) {
        self.0.lock().tokens.retain(|other| *other != token);
    }

    /// Reports `token` at the first wake-up.
    pub(crate) fn waker(&self, token: u32) -> Waker {
        self.watch(token).into()
    }

    fn watch(&self, token: u32) -> Arc<Watch> {
        Arc::new(Watch {
            notifier: self.clone(),
            token,
            is_reported: AtomicBool::new(false),
        })
    }

    pub(crate) fn check_room(&self) -> wasmtime::Result<()> {
        match self.0.lock().tokens.len() < TOKENS_MAX {
            true => Ok(()),
            false => Err(WatchError::Full.into()),
        }
    }
}

struct Watch {
    notifier: Notifier,
    token: u32,
    is_reported: AtomicBool,
}

impl Wake for Watch {
    fn wake(self: Arc<Self>) {
        if !self.is_reported.swap(true, Ordering::Relaxed) {
            self.notifier.report(self.token);
        }
    }
}

/// A pollable that is ready while a token is queued, and from its deadline.
pub(super) struct AnyToken {
    notifier: Notifier,
    deadline: Option<Instant>,
}

#[async_trait::async_trait]
impl wasmtime_wasi::p2::Pollable for AnyToken {
    async fn ready(&mut self) {
        // The waker must not stay behind: that of a watch would refer to its own queue.
        struct Waiting<'a>(&'a Notifier);
        impl Drop for Waiting<'_> {
            fn drop(&mut self) {
                self.0.0.lock().waiter = None;
            }
        }
        let _waiting = Waiting(&self.notifier);
        let token = poll_fn(|cx| {
            let mut queue = self.notifier.0.lock();
            if !queue.tokens.is_empty() {
                return Poll::Ready(());
            }
            queue.waiter = Some(cx.waker().clone());
            Poll::Pending
        });
        match self.deadline {
            Some(deadline) if deadline <= Instant::now() => {}
            Some(deadline) => tokio::time::timeout_at(deadline, token)
                .await
                .unwrap_or_default(),
            None => token.await,
        }
    }
}

impl Readiness {
    pub(super) fn subscribe(&self) -> AnyToken {
        AnyToken {
            notifier: self.notifier.clone(),
            deadline: None,
        }
    }

    /// The timer that `wake-next-timer` has asked for, if any.
    pub(super) fn timer(&mut self, duration: Duration) -> Option<AnyToken> {
        (std::mem::take(&mut self.wakes_next_timer) && !duration.is_zero()).then(|| AnyToken {
            deadline: Instant::now().checked_add(duration),
            ..self.subscribe()
        })
    }

    /// Polls `ready` once and drops it. Its source must keep the waker.
    pub(super) fn watch(
        &self,
        ready: impl Future<Output = wasmtime::Result<()>>,
        token: u32,
    ) -> wasmtime::Result<()> {
        self.notifier.check_room()?;
        let watch = self.notifier.watch(token);
        let waker = Waker::from(Arc::clone(&watch));
        let polled = pin!(ready).poll(&mut Context::from_waker(&waker))?;
        match polled {
            Poll::Ready(()) => waker.wake(),
            Poll::Pending => drop(waker),
        }
        match Arc::into_inner(watch).is_some_and(|last| !last.is_reported.into_inner()) {
            true => Err(WatchError::Unsupported.into()),
            false => Ok(()),
        }
    }

    /// Takes up to `max` tokens, and waits for the first.
    pub(super) async fn wait(&mut self, mut timeout: Option<Duration>, max: usize) -> Vec<u32> {
        let has_timeout = timeout.is_some();
        poll_fn(|cx| {
            let mut queue = self.notifier.0.lock();
            if !queue.tokens.is_empty() || timeout == Some(Duration::ZERO) {
                let count = max.min(queue.tokens.len());
                return Poll::Ready(queue.tokens.drain(..count).collect());
            }
            queue.waiter = Some(cx.waker().clone());
            drop(queue);
            match (timeout.take(), &mut self.timer) {
                (Some(timeout), Some(timer)) => timer.as_mut().reset(Instant::now() + timeout),
                (Some(timeout), None) => self.timer = Some(Box::pin(tokio::time::sleep(timeout))),
                (None, _) => {}
            }
            let Some(timer) = self.timer.as_mut().filter(|_| has_timeout) else {
                return Poll::Pending;
            };
            ready!(timer.as_mut().poll(cx));
            // A timer belongs to one set of threads, which the guest may have left.
            self.timer = None;
            self.notifier.0.lock().waiter = None;
            Poll::Ready(Vec::new())
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Option<Duration> = Some(Duration::ZERO);
    const HOUR: Duration = Duration::from_secs(3600);

    /// Watches a pending source, and returns the waker that it keeps.
    fn watch_pending(readiness: &Readiness, token: u32) -> Waker {
        let mut kept = None;
        let source = poll_fn(|cx| {
            kept = Some(cx.waker().clone());
            Poll::Pending
        });
        readiness.watch(source, token).unwrap();
        kept.unwrap()
    }

    #[tokio::test]
    async fn each_watch_is_reported_once_and_in_order() {
        let mut readiness = Readiness::default();
        let wakers = [1, 2, 3].map(|token| watch_pending(&readiness, token));
        assert!(readiness.wait(NOW, 9).await.is_empty());
        readiness.watch(async { Ok(()) }, 4).unwrap();
        for index in [2, 0, 2] {
            wakers[index].wake_by_ref();
        }
        assert_eq!(readiness.wait(None, 2).await, [4, 3]);
        assert_eq!(readiness.wait(NOW, 9).await, [1]);
    }

    #[tokio::test(start_paused = true)]
    async fn each_wait_has_its_own_timeout() {
        let mut readiness = Readiness::default();
        // In hours: the timeout, when the source is ready, and when the wait ends.
        for (timeout, ready, expect) in [
            (Some(2), 1, 1),
            (None, 5, 5),
            (Some(2_562_047), 1, 1),
            (Some(2), 99, 2),
        ] {
            let (waker, began) = (watch_pending(&readiness, 7), Instant::now());
            tokio::spawn(async move {
                tokio::time::sleep(HOUR * ready).await;
                waker.wake();
            });
            let tokens = readiness.wait(timeout.map(|n: u32| HOUR * n), 9).await;
            assert_eq!(began.elapsed(), HOUR * expect);
            assert_eq!(tokens.len(), usize::from(ready == expect));
        }
    }

    #[tokio::test]
    async fn a_source_without_a_waker_and_a_full_queue_are_errors() {
        let readiness = Readiness::default();
        let clock = async {
            tokio::time::sleep(HOUR).await;
            Ok(())
        };
        let error = readiness.watch(clock, 0).unwrap_err();
        assert_eq!(error.downcast_ref(), Some(&WatchError::Unsupported));
        let error = (0..=TOKENS_MAX).find_map(|_| readiness.watch(async { Ok(()) }, 0).err());
        assert_eq!(error.unwrap().downcast_ref(), Some(&WatchError::Full));
    }
}
