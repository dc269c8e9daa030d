//! A connection attempt or a name lookup in progress.

use futures::future::BoxFuture;
use std::task::{Context, Poll, Waker};

/// A future that both waits and non-blocking calls poll. The latter must not replace the waker of a watch.
pub(super) struct Operation<T> {
    future: BoxFuture<'static, T>,
    waker: Waker,
}

impl<T> Operation<T> {
    pub(super) fn new(future: BoxFuture<'static, T>) -> Self {
        let waker = Waker::noop().clone();
        Self { future, waker }
    }

    /// Without `waiter`, the previous one stays registered.
    pub(super) fn poll(&mut self, waiter: Option<&Waker>) -> Poll<T> {
        if let Some(waiter) = waiter {
            self.waker.clone_from(waiter);
        }
        let cx = &mut Context::from_waker(&self.waker);
        self.future.as_mut().poll(cx)
    }
}
